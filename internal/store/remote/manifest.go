package remote

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Manifest is what a new cluster needs to restore one partition.
type Manifest struct {
	ClusterID         string            `json:"cluster_id"`
	Topic             string            `json:"topic"`
	TopicID           moldau.TopicID    `json:"topic_id"`
	Partition         int32             `json:"partition"`
	Partitions        int32             `json:"partitions"` // of the topic
	ReplicationFactor int               `json:"replication_factor"`
	Configs           map[string]string `json:"configs"` // the topic's overrides
	// NextProducerID is above every producer ID in the segments.
	NextProducerID moldau.ProducerID  `json:"next_producer_id"`
	LeaderEpoch    moldau.LeaderEpoch `json:"leader_epoch"` // of the writer

	// These fields are the committed remote log.
	Version  int64                  `json:"version"`
	Start    moldau.Offset          `json:"start"`
	Epochs   []schema.EpochStart    `json:"-"`
	Segments []schema.RemoteSegment `json:"-"`
}

const (
	manifestMagic   = "MLDM"
	manifestVersion = 1

	manifestHeaderLen = 22
	manifestCRCAt     = 6
	manifestCountsAt  = 10
	epochEntryLen     = 12
	segmentEntryLen   = 64

	manifestBytesMax = 1 << 30 // 16 million segments
)

// Encode returns the content of the manifest's object.
func (m *Manifest) Encode() []byte {
	be := binary.BigEndian
	description, err := json.Marshal(m)
	must.NoError(err, "encode a manifest")
	b := make([]byte, 0, manifestHeaderLen+len(description)+len(m.Epochs)*epochEntryLen+len(m.Segments)*segmentEntryLen)
	b = be.AppendUint16(append(b, manifestMagic...), manifestVersion)
	b = be.AppendUint32(b, 0) // the CRC
	b = be.AppendUint32(b, uint32(len(description)))
	b = be.AppendUint32(b, uint32(len(m.Epochs)))
	b = be.AppendUint32(b, uint32(len(m.Segments)))
	b = append(b, description...)
	for _, e := range m.Epochs {
		b = be.AppendUint32(b, uint32(e.Epoch))
		b = be.AppendUint64(b, uint64(e.Start))
	}
	for _, s := range m.Segments {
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
	}
	be.PutUint32(b[manifestCRCAt:], checksum(b[manifestCountsAt:]))
	return b
}

// DecodeManifest is the inverse of Encode. It returns ErrCorrupt for invalid content.
func DecodeManifest(b []byte) (*Manifest, error) {
	be := binary.BigEndian
	if len(b) < manifestHeaderLen || !bytes.HasPrefix(b, []byte(manifestMagic)) {
		return nil, fmt.Errorf("%w: it has no manifest header", ErrCorrupt)
	}
	if v := be.Uint16(b[len(manifestMagic):]); v != manifestVersion {
		return nil, fmt.Errorf("unknown manifest version %d; upgrade to the release that wrote it", v)
	}
	if checksum(b[manifestCountsAt:]) != be.Uint32(b[manifestCRCAt:]) {
		return nil, fmt.Errorf("%w: CRC mismatch", ErrCorrupt)
	}
	counts, b := b[manifestCountsAt:], b[manifestHeaderLen:]
	descriptionBytes, epochs, segments := int64(be.Uint32(counts)), int64(be.Uint32(counts[4:])), int64(be.Uint32(counts[8:]))
	if descriptionBytes+epochs*epochEntryLen+segments*segmentEntryLen != int64(len(b)) {
		return nil, fmt.Errorf("%w: the counts in the header do not match the size", ErrCorrupt)
	}
	m := new(Manifest)
	if err := json.Unmarshal(b[:descriptionBytes], m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	for b = b[descriptionBytes:]; int64(len(m.Epochs)) < epochs; b = b[epochEntryLen:] {
		m.Epochs = append(m.Epochs, schema.EpochStart{Epoch: moldau.LeaderEpoch(be.Uint32(b)), Start: moldau.Offset(be.Uint64(b[4:]))})
	}
	for end := moldau.Offset(0); len(b) > 0; b = b[segmentEntryLen:] {
		s := schema.RemoteSegment{
			Base: moldau.Offset(be.Uint64(b)), End: moldau.Offset(be.Uint64(b[8:])), FirstOpen: moldau.Offset(be.Uint64(b[16:])),
			MaxTimestamp: moldau.Timestamp(be.Uint64(b[24:])), Modified: moldau.Timestamp(be.Uint64(b[32:])),
			Nonce: be.Uint64(b[40:]), Epoch: moldau.LeaderEpoch(be.Uint32(b[48:])),
			Bytes: be.Uint32(b[52:]), IndexBytes: be.Uint32(b[56:]), IndexCRC: be.Uint32(b[60:]),
		}
		if s.Base < end || s.End <= s.Base {
			return nil, fmt.Errorf("%w: the segment with offsets %d to %d is out of order", ErrCorrupt, s.Base, s.End)
		}
		m.Segments, end = append(m.Segments, s), s.End
	}
	return m, nil
}

func (m *Manifest) key(nonce uint64) Key {
	return Key{Partition: Partition{m.TopicID, m.Partition}, Manifest: true, Version: m.Version, Nonce: nonce}
}

// WriteManifest stores m with nonce, which orders the manifests of one version. It reads
// the manifest back, because the caller is about to delete the previous one.
func WriteManifest(ctx context.Context, store objectstore.Store, m *Manifest, nonce uint64) (Key, error) {
	k, b := m.key(nonce), m.Encode()
	err := objectstore.PutBytes(ctx, store, k.String(), b)
	if err != nil {
		return k, fmt.Errorf("write manifest %v: %w", k, err)
	}
	_, err = ReadManifest(ctx, store, k)
	return k, err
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
	slices.SortFunc(keys, func(a, b Key) int { return cmp.Or(cmp.Compare(b.Version, a.Version), cmp.Compare(b.Nonce, a.Nonce)) })
	return keys, nil
}
