package record

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Marker is the control record that ends a transaction in one partition (L-27).
type Marker struct {
	Commit           bool  // false means abort
	CoordinatorEpoch int32 // epoch of the coordinator that wrote it; stale epochs are fenced
}

// The types of control record that end a transaction. Others exist in Kafka's metadata log only.
const (
	abortType  = 0
	commitType = 1
)

// BuildMarker returns the control batch that ends the producer's transaction. The batch is
// transactional and uncompressed, and has one record and no sequence number.
func BuildMarker(
	base moldau.Offset,
	at moldau.Timestamp,
	id ident.ProducerID,
	epoch ident.ProducerEpoch,
	m Marker,
) Batch {
	key := make([]byte, 4) // version 0 and the type, in two bytes each
	if m.Commit {
		binary.BigEndian.PutUint16(key[2:], commitType)
	}
	value := make([]byte, 6) // version 0 in two bytes, and the coordinator epoch in four
	binary.BigEndian.PutUint32(value[2:], uint32(m.CoordinatorEpoch))

	b := NewBuilder(base)
	b.ProducerID, b.ProducerEpoch = id, epoch
	b.Transactional, b.Control = true, true
	b.Add(Record{Timestamp: at, Key: key, Value: value})
	batch, err := b.Build(nil /* codecs */)
	must.NoError(err, "build the marker of producer %d at offset %d", id, base)
	return batch
}

// Marker decodes the transaction marker in b. It fails if b is not a control batch with exactly one
// record, or if that record is truncated or of another type.
func (b Batch) Marker() (Marker, error) {
	if !b.IsControl() || b.Codec() != Uncompressed {
		return Marker{}, fmt.Errorf("%v holds no marker: it is not an uncompressed control batch", b)
	}
	scan := scanner{bytes: b.payload()}
	var raw rawRecord
	if err := scan.next(&raw); err != nil {
		return Marker{}, fmt.Errorf("read the marker of %v: %w", b, err)
	}
	if b.Count() != 1 || scan.more() {
		return Marker{}, fmt.Errorf("%v holds no marker: it must have exactly one record", b)
	}
	if len(raw.key) < 4 {
		return Marker{}, fmt.Errorf("%v holds no marker: the control key has %d of 4 bytes", b, len(raw.key))
	}
	kind := int16(binary.BigEndian.Uint16(raw.key[2:]))
	if kind != abortType && kind != commitType {
		return Marker{}, fmt.Errorf("%v holds no marker but a control record of type %d", b, kind)
	}
	if len(raw.value) < 6 {
		return Marker{}, fmt.Errorf("%v holds no marker: its value has %d of 6 bytes", b, len(raw.value))
	}
	return Marker{Commit: kind == commitType, CoordinatorEpoch: int32(binary.BigEndian.Uint32(raw.value[2:]))}, nil
}
