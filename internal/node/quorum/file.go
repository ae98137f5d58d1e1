package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/moldau/moldau"
)

// The quorum-state file and the checkpoints share this layout (sizes in bytes):
//
//	magic (8) | version (4) | body length (8) | CRC-32C of all other bytes (4) | body
const (
	fileHeaderLen = 24
	fileVersion   = 1
	fileCRCOffset = 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errCorrupt indicates that a file failed validation.
var errCorrupt = errors.New("file is corrupt")

// fillFileHeader writes the header into the first fileHeaderLen bytes of b. The rest of b is the
// body.
func fillFileHeader(b []byte, magic string) []byte {
	copy(b, magic)
	binary.BigEndian.PutUint32(b[8:], fileVersion)
	binary.BigEndian.PutUint64(b[12:], uint64(len(b)-fileHeaderLen))
	binary.BigEndian.PutUint32(b[fileCRCOffset:], fileCRC(b))
	return b
}

// parseFile validates the header and checksum and returns the body, which aliases b.
func parseFile(b []byte, magic string) ([]byte, error) {
	switch {
	case len(b) < fileHeaderLen:
		return nil, fmt.Errorf("%w: %d bytes is shorter than the header", errCorrupt, len(b))
	case string(b[:8]) != magic:
		return nil, fmt.Errorf("%w: magic is %q, expected %q", errCorrupt, b[:8], magic)
	case binary.BigEndian.Uint32(b[8:]) != fileVersion:
		return nil, fmt.Errorf("the file has version %d and this program reads version %d: use the program that wrote it or a later one",
			binary.BigEndian.Uint32(b[8:]), fileVersion)
	case binary.BigEndian.Uint64(b[12:]) != uint64(len(b)-fileHeaderLen):
		return nil, fmt.Errorf("%w: body is %d bytes, expected %d", errCorrupt,
			len(b)-fileHeaderLen, binary.BigEndian.Uint64(b[12:]))
	case binary.BigEndian.Uint32(b[fileCRCOffset:]) != fileCRC(b):
		return nil, fmt.Errorf("%w: checksum mismatch", errCorrupt)
	}
	return b[fileHeaderLen:], nil
}

func fileCRC(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:fileCRCOffset], castagnoli), castagnoli, b[fileHeaderLen:])
}

const voterLen = 4 + 16

// appendVoters appends the number of voters (4) and each one's node id (4) and directory id (16).
func appendVoters(b []byte, voters []Voter) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(voters)))
	for _, v := range voters {
		b = binary.BigEndian.AppendUint32(b, uint32(v.ID))
		b = append(b, v.Directory[:]...)
	}
	return b
}

// readVoters decodes the output of appendVoters and returns the remaining bytes.
func readVoters(b []byte) (voters []Voter, rest []byte, err error) {
	if len(b) < 4 {
		return nil, nil, fmt.Errorf("%w: voter count is missing", errCorrupt)
	}
	n := uint64(binary.BigEndian.Uint32(b))
	b = b[4:]
	if n*voterLen > uint64(len(b)) {
		return nil, nil, fmt.Errorf("%w: %d voters do not fit in %d bytes", errCorrupt, n, len(b))
	}
	for range n {
		voters = append(voters, Voter{moldau.BrokerID(binary.BigEndian.Uint32(b)), moldau.DirectoryID(b[4:voterLen])})
		b = b[voterLen:]
	}
	return voters, b, nil
}
