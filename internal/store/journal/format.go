package journal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// The files of a journal, at the top of its log directory.
const (
	RingName = "moldau.journal"
	// StateName exists only while the ring may have entries that the logs lack.
	StateName = "moldau.journal.state"
)

const (
	// CommitBytesMax limits the size of a commit. A small cloud volume writes that much in 8 ms.
	CommitBytesMax = 1 << 20
	// blockBytes is the unit of the ring. A commit fills whole blocks, so that writing one cannot tear another.
	blockBytes   = 4096
	ringBytesMin = 4 * blockBytes
	stampBytes   = blockBytes

	commitHeaderLen = 24
	entryHeaderLen  = 36
	stateVersion    = 0
	stateHeaderLen  = 22
	forgottenLen    = 28
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encodeStamp returns the last block of a ring, which takes no commits:
//
//	"moldau.journal\n" key:u64 zeros
//
// A ring without it is short, blank or from another run. No commit begins like that, because its length would be
// too large.
func encodeStamp(key uint64) []byte {
	b := binary.BigEndian.AppendUint64([]byte(RingName+"\n"), key)
	return append(b, make([]byte, stampBytes-len(b))...)
}

func stampPosition(fileBytes int64) int64 { return fileBytes/blockBytes*blockBytes - stampBytes }

// commitHeader begins a commit:
//
//	crc:u32 length:u32 key:u64 sequence:u64 entries padding
//
// The length includes the header, and the CRC covers all that follows it up to the padding.
type commitHeader struct{ key, sequence uint64 }

// seal fills in the header of commit, and pads it.
func (h commitHeader) seal(commit []byte) []byte {
	binary.BigEndian.PutUint32(commit[4:], uint32(len(commit)))
	binary.BigEndian.PutUint64(commit[8:], h.key)
	binary.BigEndian.PutUint64(commit[16:], h.sequence)
	binary.BigEndian.PutUint32(commit, crc32.Checksum(commit[4:], castagnoli))
	return append(commit, make([]byte, padded(len(commit))-len(commit))...)
}

func padded(n int) int { return (n + blockBytes - 1) / blockBytes * blockBytes }

// parseCommitHeader reads the header from the start of a block. It checks nothing.
func parseCommitHeader(block []byte) (h commitHeader, length int64) {
	h = commitHeader{key: binary.BigEndian.Uint64(block[8:]), sequence: binary.BigEndian.Uint64(block[16:])}
	return h, int64(binary.BigEndian.Uint32(block[4:]))
}

// hasValidCRC reports whether b, a commit or a state, begins with the checksum of its other bytes.
func hasValidCRC(b []byte) bool {
	return binary.BigEndian.Uint32(b) == crc32.Checksum(b[4:], castagnoli)
}

// appendEntryHeader appends what precedes the batches of an entry:
//
//	topic:uuid partition:i32 segment:i64 position:u32 length:u32 batches
func appendEntryHeader(dst []byte, id LogID, e commitlog.Extent) []byte {
	dst = id.append(dst)
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.Segment))
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Position))
	return binary.BigEndian.AppendUint32(dst, uint32(len(e.Batches)))
}

// splitEntry returns the first of some entries and the others, or false if it is incomplete.
func splitEntry(entries []byte) (e Entry, rest []byte, ok bool) {
	if len(entries) < entryHeaderLen {
		return Entry{}, nil, false
	}
	length := int64(binary.BigEndian.Uint32(entries[32:]))
	rest = entries[entryHeaderLen:]
	if length > int64(len(rest)) {
		return Entry{}, nil, false
	}
	e.ID = parseLogID(entries)
	e.Segment = moldau.Offset(binary.BigEndian.Uint64(entries[20:]))
	e.Position = int64(binary.BigEndian.Uint32(entries[28:]))
	e.Batches = rest[:length]
	return e, rest[length:], true
}

func (id LogID) append(dst []byte) []byte {
	return binary.BigEndian.AppendUint32(append(dst, id.Topic[:]...), uint32(id.Partition))
}

func parseLogID(b []byte) (id LogID) {
	copy(id.Topic[:], b)
	id.Partition = int32(binary.BigEndian.Uint32(b[len(id.Topic):]))
	return id
}

func compareLogIDs(a, b LogID) int {
	return cmp.Or(bytes.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Partition, b.Partition))
}

// state says which entries of the ring count:
//
//	crc:u32 version:u16 key:u64 start:u64 (topic:uuid partition:i32 end:u64)*
type state struct {
	key   uint64 // of all commits of this run
	start uint64 // the sequence number of the first commit that counts
	// forgotten has, for some logs, the sequence number before which their entries do not count.
	forgotten map[LogID]uint64
}

func (s state) encode() []byte {
	b := make([]byte, 4, stateHeaderLen+len(s.forgotten)*forgottenLen)
	b = binary.BigEndian.AppendUint16(b, stateVersion)
	b = binary.BigEndian.AppendUint64(b, s.key)
	b = binary.BigEndian.AppendUint64(b, s.start)
	for _, id := range slices.SortedFunc(maps.Keys(s.forgotten), compareLogIDs) {
		b = binary.BigEndian.AppendUint64(id.append(b), s.forgotten[id])
	}
	binary.BigEndian.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return b
}

// decodeState returns errors.ErrUnsupported for the file of a later release.
func decodeState(b []byte) (state, error) {
	if len(b) < stateHeaderLen || !hasValidCRC(b) {
		return state{}, errors.New("its checksum is wrong")
	}
	if version := binary.BigEndian.Uint16(b[4:]); version != stateVersion {
		return state{}, fmt.Errorf("%w: version %d is from a later release", errors.ErrUnsupported, version)
	}
	s := state{
		key:       binary.BigEndian.Uint64(b[6:]),
		start:     binary.BigEndian.Uint64(b[14:]),
		forgotten: make(map[LogID]uint64),
	}
	for b = b[stateHeaderLen:]; len(b) >= forgottenLen; b = b[forgottenLen:] {
		s.forgotten[parseLogID(b)] = binary.BigEndian.Uint64(b[20:])
	}
	return s, nil
}
