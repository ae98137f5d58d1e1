package taskrunner

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A source with Source.Latest skips the records that precede the application's first start. All
// records of a partition that was added later are new, so it is read from its start. A missing
// offset does not tell the two apart, because tasks make their first commits at different times.
// Each offset of such a source therefore says how many partitions it had at the first start.

// firstStartEntry holds an encoded firstStart.
const firstStartEntry = partitionEntryPrefix + "b"

// firstStart describes a source at the time when the application first read it.
type firstStart struct {
	source     uint32 // a hash of the topic's name or of the pattern, because another pattern starts anew
	partitions int32  // the largest partition count among its topics
}

func (s firstStart) encode() moldau.Timestamp {
	return moldau.Timestamp(s.source)<<32 | moldau.Timestamp(s.partitions)
}

func decodeFirstStart(e entries) (_ firstStart, exists bool) {
	value, exists := e[firstStartEntry]
	return firstStart{source: uint32(value >> 32), partitions: int32(value)}, exists
}

// fetchFirstStarts returns the firstStart of each source with Source.Latest, by Source.Topic.
func (i *Instance) fetchFirstStarts(ctx context.Context) (map[string]firstStart, error) {
	var sources []Source
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.Latest {
				sources = append(sources, source)
			}
		}
	}
	if len(sources) == 0 {
		return nil, nil
	}
	var offsets []cluster.Offset
	err := i.retry(ctx, func() (err error) {
		offsets, err = i.cluster.AllOffsets(ctx, i.config.Application)
		return err
	})
	if err != nil {
		return nil, err
	}
	decoded := decodeOffsets(offsets)
	starts := make(map[string]firstStart)
	for _, source := range sources {
		starts[source.Topic] = i.findFirstStart(source, decoded)
	}
	return starts, nil
}

// findFirstStart describes the source as it is now if no task has committed an offset for it.
func (i *Instance) findFirstStart(source Source, offsets []committedOffset) firstStart {
	hash := offsetmeta.HashTopicName(source.Topic)
	topics := i.topicsOf(source)
	var recorded, inferred, current int32
	for _, o := range offsets {
		_, isOfThisLibrary := o.entries[offsetmeta.MarkerEntry]
		if !isOfThisLibrary || !slices.Contains(topics, o.Topic) {
			continue
		}
		start, exists := decodeFirstStart(o.entries)
		switch {
		case !exists: // an earlier version has committed the offset
			inferred = max(inferred, o.Partition+1)
		case start.source == hash && (recorded == 0 || start.partitions < recorded):
			recorded = start.partitions
		}
	}
	for _, topic := range topics {
		n, _ := i.cachedPartitionCount(topic)
		current = max(current, n)
	}
	return firstStart{source: hash, partitions: cmp.Or(recorded, inferred, current)}
}

// wasAddedAfterFirstStart reports whether an input that has no offset is newer than the
// application's first start.
func (t *Task) wasAddedAfterFirstStart(in *inputPartition) bool {
	p := in.queue.TopicPartition
	if p.Partition >= in.firstStart.partitions || t.worker.instance.wasAddedSinceStart(p) {
		return true
	}
	// A task commits all its inputs together. If it has committed another topic of the pattern, this
	// one did not exist then.
	return slices.ContainsFunc(decodeOffsets(t.committed), func(o committedOffset) bool {
		start, exists := decodeFirstStart(o.entries)
		return exists && start.source == in.firstStart.source
	})
}
