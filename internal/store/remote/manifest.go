package remote

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Manifest is what a new cluster needs to restore one partition.
type Manifest struct {
	ManifestHeader
	Segments []staterecord.RemoteSegment
}

// ManifestHeader is a manifest without its segments.
type ManifestHeader struct {
	ClusterID         string            `json:"cluster_id"`
	Topic             string            `json:"topic"`
	TopicID           ident.TopicID     `json:"topic_id"`
	Partition         int32             `json:"partition"`
	Partitions        int32             `json:"partitions"` // of the topic
	ReplicationFactor int               `json:"replication_factor"`
	Configs           map[string]string `json:"configs"` // the topic's overrides
	// NextProducerID is above every producer ID in the segments.
	NextProducerID ident.ProducerID  `json:"next_producer_id"`
	LeaderEpoch    ident.LeaderEpoch `json:"leader_epoch"` // of the writer

	// These fields and the segments are the committed remote log: its version, which rises with
	// each change, its log start offset and its leader epochs.
	Version int64                    `json:"version"`
	Start   moldau.Offset            `json:"start"`
	Epochs  []staterecord.EpochStart `json:"-"`
}

// SegmentList is an immutable list of segments in offset order, such as a *metadata.RemoteLog.
type SegmentList interface {
	Len() int
	At(i int) staterecord.RemoteSegment
}

const (
	manifestMagic = "MLDM"

	// The header holds the magic, a version, a CRC of the rest, and three counts: the bytes of the
	// JSON description, the leader epochs and the segments, which follow in this order.
	manifestHeaderLen = 22
	manifestCRCAt     = 6
	manifestCountsAt  = 10
	epochEntryLen     = 12
	segmentEntryLen   = 68

	manifestBytesMax = 1 << 30 // 16 million segments
)

// manifestEncoder is the content of a manifest's object. It encodes the segments when they are read,
// so that a long remote log is not copied.
type manifestEncoder struct {
	head     []byte // all that precedes the segments
	segments SegmentList
}

func newManifestEncoder(h *ManifestHeader, segments SegmentList) *manifestEncoder {
	be := binary.BigEndian
	description, err := json.Marshal(h)
	must.NoError(err, "encode a manifest")
	b := make([]byte, 0, manifestHeaderLen+len(description)+len(h.Epochs)*epochEntryLen)
	b = be.AppendUint16(append(b, manifestMagic...), formatVersion)
	b = be.AppendUint32(b, 0) // the CRC
	b = be.AppendUint32(b, uint32(len(description)))
	b = be.AppendUint32(b, uint32(len(h.Epochs)))
	b = be.AppendUint32(b, uint32(segments.Len()))
	b = append(b, description...)
	for _, e := range h.Epochs {
		b = be.AppendUint32(b, uint32(e.Epoch))
		b = be.AppendUint64(b, uint64(e.Start))
	}
	e := &manifestEncoder{head: b, segments: segments}
	be.PutUint32(b[manifestCRCAt:], e.checksumFrom(manifestCountsAt))
	return e
}

func (e *manifestEncoder) size() int64 {
	return int64(len(e.head)) + int64(e.segments.Len())*segmentEntryLen
}

// ReadAt implements io.ReaderAt.
func (e *manifestEncoder) ReadAt(p []byte, off int64) (n int, err error) {
	if off < int64(len(e.head)) {
		n = copy(p, e.head[off:])
	}
	var entry [segmentEntryLen]byte
	for n < len(p) {
		at := off + int64(n) - int64(len(e.head))
		i := int(at / segmentEntryLen)
		if i >= e.segments.Len() {
			return n, io.EOF
		}
		n += copy(p[n:], appendSegmentEntry(entry[:0], e.segments.At(i))[at%segmentEntryLen:])
	}
	return n, nil
}

// appendSegmentEntry encodes s. FirstOpen is the first offset of the oldest transaction that is
// open at End, Modified the time of the last append, and Nonce the random part of the object's key.
func appendSegmentEntry(b []byte, s staterecord.RemoteSegment) []byte {
	be := binary.BigEndian
	b = be.AppendUint64(b, uint64(s.Base))
	b = be.AppendUint64(b, uint64(s.End))
	b = be.AppendUint64(b, uint64(s.FirstOpen))
	b = be.AppendUint64(b, uint64(s.MaxTimestamp))
	b = be.AppendUint64(b, uint64(s.Modified))
	b = be.AppendUint64(b, s.Nonce)
	b = be.AppendUint32(b, uint32(s.Epoch))
	b = be.AppendUint32(b, s.Bytes)
	b = be.AppendUint32(b, s.IndexBytes)
	b = be.AppendUint32(b, s.IndexCRC)
	return be.AppendUint32(b, s.SavedBytes)
}

// checksumFrom returns the CRC of the content from byte off on.
func (e *manifestEncoder) checksumFrom(off int64) uint32 {
	crc, err := readChecksum(io.NewSectionReader(e, off, e.size()-off), e.size()-off)
	must.NoError(err, "encode a manifest")
	return crc
}

// readChecksum returns the CRC of the next n bytes of r.
func readChecksum(r io.Reader, n int64) (uint32, error) {
	crc := crc32.New(castagnoli)
	_, err := io.CopyN(crc, r, n)
	return crc.Sum32(), err
}

// verify checks that the object key has the content of e.
func (e *manifestEncoder) verify(ctx context.Context, store objectstore.Store, key string) error {
	size, err := store.Stat(ctx, key)
	if err != nil {
		return err
	}
	if size != e.size() {
		return fmt.Errorf("%w: it has %d bytes instead of %d", ErrCorrupt, size, e.size())
	}
	body, err := store.Get(ctx, key, 0, size)
	if err != nil {
		return err
	}
	defer body.Close() // it was only read
	crc, err := readChecksum(body, size)
	if err == nil && crc != e.checksumFrom(0) {
		return fmt.Errorf("%w: CRC mismatch", ErrCorrupt)
	}
	return err
}

// DecodeManifest decodes the content of a manifest's object. It returns ErrCorrupt for invalid content.
func DecodeManifest(b []byte) (*Manifest, error) {
	be := binary.BigEndian
	if len(b) < manifestHeaderLen || !bytes.HasPrefix(b, []byte(manifestMagic)) {
		return nil, fmt.Errorf("%w: it has no manifest header", ErrCorrupt)
	}
	version := be.Uint16(b[len(manifestMagic):])
	if version != formatVersion {
		return nil, fmt.Errorf("unsupported manifest version %d; use the release that wrote it", version)
	}
	if checksum(b[manifestCountsAt:]) != be.Uint32(b[manifestCRCAt:]) {
		return nil, fmt.Errorf("%w: CRC mismatch", ErrCorrupt)
	}
	counts, b := b[manifestCountsAt:], b[manifestHeaderLen:]
	descriptionBytes := int64(be.Uint32(counts))
	epochs := int64(be.Uint32(counts[4:]))
	segments := int64(be.Uint32(counts[8:]))
	if descriptionBytes+epochs*epochEntryLen+segments*segmentEntryLen != int64(len(b)) {
		return nil, fmt.Errorf("%w: the counts in the header do not match the size", ErrCorrupt)
	}
	m := new(Manifest)
	if err := json.Unmarshal(b[:descriptionBytes], &m.ManifestHeader); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	for b = b[descriptionBytes:]; int64(len(m.Epochs)) < epochs; b = b[epochEntryLen:] {
		m.Epochs = append(m.Epochs, staterecord.EpochStart{
			Epoch: ident.LeaderEpoch(be.Uint32(b)),
			Start: moldau.Offset(be.Uint64(b[4:])),
		})
	}
	m.Segments = slices.Grow(m.Segments, int(segments))
	for end := moldau.Offset(0); len(b) > 0; b = b[segmentEntryLen:] {
		s := staterecord.RemoteSegment{
			Base:         moldau.Offset(be.Uint64(b)),
			End:          moldau.Offset(be.Uint64(b[8:])),
			FirstOpen:    moldau.Offset(be.Uint64(b[16:])),
			MaxTimestamp: moldau.Timestamp(be.Uint64(b[24:])),
			Modified:     moldau.Timestamp(be.Uint64(b[32:])),
			Nonce:        be.Uint64(b[40:]),
			Epoch:        ident.LeaderEpoch(be.Uint32(b[48:])),
			Bytes:        be.Uint32(b[52:]),
			IndexBytes:   be.Uint32(b[56:]),
			IndexCRC:     be.Uint32(b[60:]),
			SavedBytes:   be.Uint32(b[64:]),
		}
		if s.Base < end || s.End <= s.Base {
			return nil, fmt.Errorf("%w: the segment with offsets %d to %d is out of order", ErrCorrupt, s.Base, s.End)
		}
		m.Segments = append(m.Segments, s)
		end = s.End
	}
	return m, nil
}

func (h *ManifestHeader) key(nonce uint64) Key {
	return Key{Partition: Partition{h.TopicID, h.Partition}, Manifest: true, Version: h.Version, Nonce: nonce}
}

// WriteManifest stores a manifest. Unlike that of a segment, its nonce is not random: of two
// manifests of one version, the caller gives the newer one the higher nonce. WriteManifest reads
// the manifest back, because the caller is about to delete the previous one. Its memory does not
// grow with the number of segments.
func WriteManifest(
	ctx context.Context,
	store objectstore.Store,
	h *ManifestHeader,
	segments SegmentList,
	nonce uint64,
) (Key, error) {
	k := h.key(nonce)
	e := newManifestEncoder(h, segments)
	if err := store.Put(ctx, k.String(), e, e.size()); err != nil {
		return k, fmt.Errorf("write manifest %v: %w", k, err)
	}
	if err := e.verify(ctx, store, k.String()); err != nil {
		return k, fmt.Errorf("read manifest %v back: %w", k, err)
	}
	return k, nil
}

// ReadManifest downloads and decodes the manifest with key k.
func ReadManifest(ctx context.Context, store objectstore.Store, k Key) (*Manifest, error) {
	m, err := readManifest(ctx, store, k)
	if err != nil {
		return nil, fmt.Errorf("read manifest %v: %w", k, err)
	}
	return m, nil
}

func readManifest(ctx context.Context, store objectstore.Store, k Key) (*Manifest, error) {
	b, err := objectstore.ReadAll(ctx, store, k.String(), manifestBytesMax)
	if err != nil {
		return nil, err
	}
	m, err := DecodeManifest(b)
	if err == nil && m.key(k.Nonce) != k {
		return nil, fmt.Errorf("%w: its content belongs to key %v", ErrCorrupt, m.key(k.Nonce))
	}
	return m, err
}

// ListManifests returns the keys of a partition's manifests, with the highest version and nonce first.
func ListManifests(ctx context.Context, store objectstore.Store, p Partition) ([]Key, error) {
	var keys []Key
	for o, err := range store.List(ctx, p.ManifestsPrefix()) {
		if err != nil {
			return nil, fmt.Errorf("list manifests in %s: %w", p.ManifestsPrefix(), err)
		}
		if k, ok := ParseKey(o.Key); ok {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(b.Version, a.Version), cmp.Compare(b.Nonce, a.Nonce))
	})
	return keys, nil
}
