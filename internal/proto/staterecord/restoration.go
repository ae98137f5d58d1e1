package staterecord

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

const restorationTag = moldauTag + 1

// Restoration describes the last time that a deleted topic was restored
// (docs/internals/set-aside.md). Times are in Unix milliseconds.
type Restoration struct {
	Partitions            int32             // at that time
	Epoch                 ident.LeaderEpoch // above that of every earlier record in these partitions
	DeletedMs, RestoredMs int64
	Truncations           []Truncation // also those of earlier restorations
}

// Truncation says that a partition was restored without its records from the offset End on.
type Truncation struct {
	Partition  int32
	End        moldau.Offset
	RestoredMs int64
}

// IsTruncated reports whether this restoration has brought back only a part of a partition.
func (r *Restoration) IsTruncated(partition int32) bool {
	return slices.ContainsFunc(r.Truncations, func(t Truncation) bool {
		return t.Partition == partition && t.RestoredMs == r.RestoredMs
	})
}

func (r *Restoration) fields(c *codec) {
	int32Field(c, &r.Partitions)
	int32Field(c, &r.Epoch)
	int64Field(c, &r.DeletedMs)
	int64Field(c, &r.RestoredMs)
	array(c, &r.Truncations, 20 /* minBytes */, func(t *Truncation) {
		int32Field(c, &t.Partition)
		int64Field(c, &t.End)
		int64Field(c, &t.RestoredMs)
	})
}
