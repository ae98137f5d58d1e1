package wire

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/tombstone"
)

// AskForTombstones makes a partition of a ListOffsets request ask for its removed tombstones.
func AskForTombstones(p *kmsg.ListOffsetsRequestTopicPartition) {
	p.UnknownTags.Set(TombstonesTag, []byte{1})
}

// RemovedTombstones returns the response to AskForTombstones.
func RemovedTombstones(p *kmsg.ListOffsetsResponseTopicPartition) tombstone.Removed {
	return tombstone.Decode(TaggedField(&p.UnknownTags, TombstonesTag))
}
