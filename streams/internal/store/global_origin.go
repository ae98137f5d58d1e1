package store

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// The records of a global table's row are in several partitions if their keys have several schema
// IDs. The order in which partitions are read is arbitrary, so timestamps decide between those. For
// that, the engine has the origin of each row: the partition and the timestamp of its last record.
// The origin of a deleted row is kept, because an older record may still be unread.
//
// Origins take the place of the expiry index, which a global table lacks. Earlier versions therefore
// clear them with the rows.

const originBytes = 4 + 8

// rowOrigins reads and writes the origins for one fetch of a partition.
type rowOrigins struct {
	global    *Global
	partition int32
	claimed   map[string]bool // the keys whose origin is only in the pending batch
}

// claim makes r the origin of its row and returns true, unless the row is from a later record in
// another partition. Within a partition, the offsets decide.
func (o *rowOrigins) claim(r *record.Record) (bool, error) {
	rows := o.global.parts[0]
	key := slices.Concat(rows.expiryPrefix, r.Key)
	if !o.claimed[string(r.Key)] {
		origin, _, err := rows.engine.Get(key, nil /* dst */)
		if err != nil {
			return false, err
		}
		isOfOtherPartition := len(origin) == originBytes && int32(binary.BigEndian.Uint32(origin)) != o.partition
		if isOfOtherPartition && moldau.Timestamp(binary.BigEndian.Uint64(origin[4:])) > r.Timestamp {
			return false, nil
		}
		o.claimed[string(r.Key)] = true
	}
	origin := binary.BigEndian.AppendUint32(make([]byte, 0, originBytes), uint32(o.partition))
	o.global.batch.Set(key, binary.BigEndian.AppendUint64(origin, uint64(r.Timestamp)))
	return true, nil
}
