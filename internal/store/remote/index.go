package remote

import (
	"encoding/binary"
	"fmt"
	"sort"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Index is the part of a segment object that follows the batches.
type Index struct {
	// Chunks cover the batches in order. There are none if compaction removed all batches.
	Chunks []Chunk
	// Aborted lists the aborted transactions whose marker is in this segment, in marker order.
	Aborted []commitlog.AbortedTxn
	// Snapshot is the producer snapshot file at the end of the segment.
	Snapshot []byte
	// FirstOpen is the first offset of the oldest transaction that is open at the end of the
	// segment, or that end.
	FirstOpen moldau.Offset
}

// Chunk is a run of complete batches, the unit in which an object is downloaded and verified.
type Chunk struct {
	Pos          uint32        // in the object
	Len          uint32        // of the batches, in bytes
	End          moldau.Offset // the last offset of the last batch, plus 1
	MaxTimestamp moldau.Timestamp
	CRC          uint32 // CRC-32C, which unlike that of a batch also covers offsets and epochs
	// These fields describe the bytes in the object. They equal Len and CRC unless those are compressed.
	StoredLen, StoredCRC uint32
}

// IsCompressed reports whether the object holds the batches of c as a zstd frame.
func (c Chunk) IsCompressed() bool { return c.StoredLen < c.Len }

// ChunkBytes is the maximum size of a chunk, unless the chunk is a single batch.
const ChunkBytes = 1 << 20

const (
	indexMagic = "MLDS"

	// formatVersion is the version of an index and of a manifest.
	formatVersion = 2

	chunkEntryLen   = 32
	abortedEntryLen = 32
	trailerLen      = 26
)

// FindChunk returns the index of the first chunk that has a batch at or after offset at, or
// len(ix.Chunks) if there is none.
func (ix *Index) FindChunk(at moldau.Offset) int {
	return sort.Search(len(ix.Chunks), func(i int) bool { return ix.Chunks[i].End > at })
}

// AppendAborted appends the aborted transactions that overlap the offsets [from, upTo) to dst.
func (ix *Index) AppendAborted(dst []commitlog.AbortedTxn, from, upTo moldau.Offset) []commitlog.AbortedTxn {
	first := sort.Search(len(ix.Aborted), func(i int) bool { return ix.Aborted[i].Last >= from })
	for _, a := range ix.Aborted[first:] {
		if a.First < upTo {
			dst = append(dst, a)
		}
		if a.LastStable >= upTo {
			break // all transactions that began below upTo had ended by this marker
		}
	}
	return dst
}

func (ix *Index) encode() []byte {
	be := binary.BigEndian
	b := make([]byte, 0, len(ix.Chunks)*chunkEntryLen+len(ix.Aborted)*abortedEntryLen+len(ix.Snapshot)+trailerLen)
	for _, c := range ix.Chunks {
		b = be.AppendUint32(b, c.Len)
		b = be.AppendUint64(b, uint64(c.End))
		b = be.AppendUint64(b, uint64(c.MaxTimestamp))
		b = be.AppendUint32(b, c.CRC)
		b = be.AppendUint32(b, c.StoredLen)
		b = be.AppendUint32(b, c.StoredCRC)
	}
	for _, a := range ix.Aborted {
		b = be.AppendUint64(b, uint64(a.Producer))
		b = be.AppendUint64(b, uint64(a.First))
		b = be.AppendUint64(b, uint64(a.Last))
		b = be.AppendUint64(b, uint64(a.LastStable))
	}
	b = append(b, ix.Snapshot...)
	b = be.AppendUint64(b, uint64(ix.FirstOpen))
	b = be.AppendUint32(b, uint32(len(ix.Chunks)))
	b = be.AppendUint32(b, uint32(len(ix.Aborted)))
	b = be.AppendUint32(b, uint32(len(ix.Snapshot)))
	b = be.AppendUint16(b, formatVersion)
	return append(b, indexMagic...)
}

// decodeIndex decodes the index b of segment s, which is the metadata's description of the object.
// Only the snapshot of the result aliases b.
func decodeIndex(b []byte, s staterecord.RemoteSegment) (*Index, error) {
	if checksum(b) != s.IndexCRC {
		return nil, fmt.Errorf("%w: CRC mismatch in the index", ErrCorrupt)
	}
	ix, err := parseIndex(b)
	if err != nil {
		return nil, err
	}
	if err := ix.check(s); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return ix, nil
}

// trailer is the end of an index, which gives the sizes of its parts.
type trailer struct {
	firstOpen                      moldau.Offset
	chunks, aborted, snapshotBytes int64
}

// parseTrailer decodes the end of b. Index.encode shows the layout.
func parseTrailer(b []byte) (trailer, error) {
	be := binary.BigEndian
	if len(b) < trailerLen || string(b[len(b)-len(indexMagic):]) != indexMagic {
		return trailer{}, fmt.Errorf("%w: the index has no trailer", ErrCorrupt)
	}
	b = b[len(b)-trailerLen:]
	t := trailer{
		firstOpen:     moldau.Offset(be.Uint64(b)),
		chunks:        int64(be.Uint32(b[8:])),
		aborted:       int64(be.Uint32(b[12:])),
		snapshotBytes: int64(be.Uint32(b[16:])),
	}
	if version := be.Uint16(b[20:]); version != formatVersion {
		return t, fmt.Errorf("unsupported index version %d; use the release that wrote it", version)
	}
	return t, nil
}

func (t trailer) indexBytes() int64 {
	return t.chunks*chunkEntryLen + t.aborted*abortedEntryLen + t.snapshotBytes + trailerLen
}

func parseChunk(entry []byte, pos uint32) Chunk {
	be := binary.BigEndian
	return Chunk{
		Pos:          pos,
		Len:          be.Uint32(entry),
		End:          moldau.Offset(be.Uint64(entry[4:])),
		MaxTimestamp: moldau.Timestamp(be.Uint64(entry[12:])),
		CRC:          be.Uint32(entry[20:]),
		StoredLen:    be.Uint32(entry[24:]),
		StoredCRC:    be.Uint32(entry[28:]),
	}
}

// parseIndex decodes an index without comparing it to its segment.
func parseIndex(b []byte) (*Index, error) {
	be := binary.BigEndian
	t, err := parseTrailer(b)
	if err != nil {
		return nil, err
	}
	if t.indexBytes() != int64(len(b)) {
		return nil, fmt.Errorf("%w: the counts in the index do not match its size", ErrCorrupt)
	}
	ix := &Index{
		Chunks:    make([]Chunk, t.chunks),
		Aborted:   make([]commitlog.AbortedTxn, t.aborted),
		FirstOpen: t.firstOpen,
	}
	var pos uint32
	for i := range ix.Chunks {
		ix.Chunks[i] = parseChunk(b[:chunkEntryLen], pos)
		pos += ix.Chunks[i].StoredLen
		b = b[chunkEntryLen:]
	}
	for i := range ix.Aborted {
		ix.Aborted[i] = commitlog.AbortedTxn{
			Producer:   ident.ProducerID(be.Uint64(b)),
			First:      moldau.Offset(be.Uint64(b[8:])),
			Last:       moldau.Offset(be.Uint64(b[16:])),
			LastStable: moldau.Offset(be.Uint64(b[24:])),
		}
		b = b[abortedEntryLen:]
	}
	ix.Snapshot = b[:t.snapshotBytes]
	return ix, nil
}

// check returns an error if the index is unordered or contradicts s.
func (ix *Index) check(s staterecord.RemoteSegment) error {
	var bytes, storedBytes int64
	end := s.Base
	maxTimestamp := moldau.NoTimestamp
	for _, c := range ix.Chunks {
		isTooLarge := c.StoredLen > c.Len || (c.IsCompressed() && c.Len > compressibleBytesMax)
		if isTooLarge || c.Len < record.HeaderLen || c.End <= end || c.End > s.End {
			return fmt.Errorf("invalid chunk of %d bytes that ends at offset %d", c.Len, c.End)
		}
		bytes += int64(c.Len)
		storedBytes += int64(c.StoredLen)
		end = c.End
		maxTimestamp = max(maxTimestamp, c.MaxTimestamp)
	}
	if bytes != int64(s.Bytes) || maxTimestamp != s.MaxTimestamp || ix.FirstOpen != s.FirstOpen {
		return fmt.Errorf("the index has %d bytes of batches, max timestamp %d and first open offset %d, "+
			"but the segment has %d, %d and %d",
			bytes, maxTimestamp, ix.FirstOpen, s.Bytes, s.MaxTimestamp, s.FirstOpen)
	}
	if storedBytes != s.StoredBytes() {
		return fmt.Errorf("the index has %d bytes of chunks, but the segment has %d", storedBytes, s.StoredBytes())
	}
	next := s.Base
	for _, a := range ix.Aborted {
		if a.First > a.Last || a.Last < next || a.Last >= s.End {
			return fmt.Errorf("invalid aborted transaction with offsets %d to %d", a.First, a.Last)
		}
		next = a.Last + 1
	}
	return nil
}
