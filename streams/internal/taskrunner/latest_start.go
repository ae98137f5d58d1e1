package taskrunner

import (
	"cmp"
	"context"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// A source with Source.Latest skips the records that a topic has when the application first reads
// it. All records of a partition that was added later are new, so it is read from its start. A
// missing offset does not tell the two apart, because tasks make their first commits at different
// times. Each offset of such a source therefore says how many partitions its topic had at first. A
// topic without any offset starts anew.

// initialPartitionsEntry holds that partition count.
const initialPartitionsEntry = partitionEntryPrefix + "b"

// fetchInitialPartitions returns that count for each topic of the sources with Source.Latest.
func (i *Instance) fetchInitialPartitions(ctx context.Context) (map[string]int32, error) {
	var topics []string
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.Latest {
				topics = append(topics, i.topicsOf(source)...)
			}
		}
	}
	if len(topics) == 0 {
		return nil, nil
	}
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return nil, err
	}
	decoded := decodeOffsets(offsets)
	counts := make(map[string]int32)
	for _, topic := range topics {
		counts[topic] = i.findInitialPartitions(topic, decoded)
	}
	return counts, nil
}

// findInitialPartitions returns the current count if no task has committed an offset for the topic.
func (i *Instance) findInitialPartitions(topic string, offsets []committedOffset) int32 {
	var recorded, inferred int32
	for _, o := range offsets {
		_, isOfThisLibrary := o.entries[offsetmeta.MarkerEntry]
		if !isOfThisLibrary || o.Topic != topic {
			continue
		}
		count := int32(o.entries[initialPartitionsEntry])
		switch {
		case count == 0: // an earlier version, or a source without Source.Latest, has committed it
			inferred = max(inferred, o.Partition+1)
		case recorded == 0 || count < recorded:
			recorded = count
		}
	}
	current, _ := i.cachedPartitionCount(topic)
	return cmp.Or(recorded, inferred, current)
}

// wasAddedLater reports whether an input was added after the application first read its topic, or
// while this instance was running.
func (t *Task) wasAddedLater(in *inputPartition) bool {
	p := in.queue.TopicPartition
	return p.Partition >= in.initialPartitions || t.worker.instance.wasAddedSinceStart(p)
}
