package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/moldau/moldau/internal/proto/ident"
)

// The quorum-state file and the checkpoints (metadata snapshots) share this layout (sizes in
// bytes):
//
//	magic (8) | version (4) | body length (8) | CRC-32C of all other bytes (4) | body
const (
	fileHeaderLen = 24
	fileVersion   = 2
	fileCRCOffset = 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errCorrupt indicates that a file failed validation.
var errCorrupt = errors.New("file is corrupt")

// fillFileHeader writes the header into the first fileHeaderLen bytes of b. The rest of b is the
// body.
func fillFileHeader(b []byte, magic string) []byte {
	copy(b, fileHeaderStart(magic, int64(len(b))))
	binary.BigEndian.PutUint32(b[fileCRCOffset:], fileCRC(b))
	return b
}

// fileHeaderStart returns the part of the header before the checksum for a file of size bytes.
func fileHeaderStart(magic string, size int64) []byte {
	b := binary.BigEndian.AppendUint32([]byte(magic), fileVersion)
	return binary.BigEndian.AppendUint64(b, uint64(size-fileHeaderLen))
}

// parseFile validates the header and checksum and returns the body, which aliases b.
func parseFile(b []byte, magic string) (body []byte, err error) {
	if err := parseFileHeader(b, magic, int64(len(b))); err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(b[fileCRCOffset:]) != fileCRC(b) {
		err = errChecksum
	}
	return b[fileHeaderLen:], err
}

var errChecksum = fmt.Errorf("%w: checksum mismatch", errCorrupt)

// parseFileHeader validates the header at the start of b, except for the checksum. size is the size
// of the file.
func parseFileHeader(b []byte, magic string, size int64) error {
	if len(b) < fileHeaderLen {
		return fmt.Errorf("%w: %d bytes is shorter than the header", errCorrupt, len(b))
	}
	version := binary.BigEndian.Uint32(b[8:])
	switch {
	case string(b[:8]) != magic:
		return fmt.Errorf("%w: magic is %q, expected %q", errCorrupt, b[:8], magic)
	// A later version may have another checksum, so a damaged version cannot be told from one.
	case version != fileVersion:
		return fmt.Errorf("unsupported format: the file has version %d and this program reads version %d: "+
			"use the program that wrote it", version, fileVersion)
	case binary.BigEndian.Uint64(b[12:]) != uint64(size-fileHeaderLen):
		return fmt.Errorf("%w: body is %d bytes, expected %d",
			errCorrupt, size-fileHeaderLen, binary.BigEndian.Uint64(b[12:]))
	}
	return nil
}

// fileCRC returns the checksum of a file that consists of b, or of its first part.
func fileCRC(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:fileCRCOffset], castagnoli), castagnoli, b[fileHeaderLen:])
}

const (
	voterLen        = 4 + 16 // without the endpoints
	endpointsLenMax = 8192   // enforced by checkIDs, at Open and for every message
)

// appendVoters appends the number of voters (4) and each one's node ID (4), directory ID (16),
// length of the endpoints (2) and endpoints.
func appendVoters(b []byte, voters []Voter) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(voters)))
	for _, v := range voters {
		b = binary.BigEndian.AppendUint32(b, uint32(v.ID))
		b = append(b, v.Directory[:]...)
		b = binary.BigEndian.AppendUint16(b, uint16(len(v.Endpoints)))
		b = append(b, v.Endpoints...)
	}
	return b
}

// readVoters decodes a list of voters and returns the remaining bytes. Messages and log entries
// contain such lists without a version, so the encoding must not change with fileVersion.
func readVoters(b []byte) (voters []Voter, rest []byte, err error) {
	if len(b) < 4 {
		return nil, nil, fmt.Errorf("%w: voter count is missing", errCorrupt)
	}
	n := binary.BigEndian.Uint32(b)
	b = b[4:]
	for range n {
		if len(b) < voterLen {
			return nil, nil, fmt.Errorf("%w: the list of %d voters is truncated", errCorrupt, n)
		}
		v := Voter{ID: ident.BrokerID(binary.BigEndian.Uint32(b)), Directory: ident.DirectoryID(b[4:voterLen])}
		b = b[voterLen:]
		if len(b) < 2 || len(b)-2 < int(binary.BigEndian.Uint16(b)) {
			return nil, nil, fmt.Errorf("%w: the endpoints of voter %d are truncated", errCorrupt, v.ID)
		}
		end := 2 + int(binary.BigEndian.Uint16(b))
		v.Endpoints = ident.Endpoints(b[2:end])
		b = b[end:]
		voters = append(voters, v)
	}
	return voters, b, nil
}
