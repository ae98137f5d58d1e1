package run

import (
	"context"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// committedState is what the last owners of some tasks have left in the cluster.
type committedState struct {
	offsets    map[moldau.TopicPartition]cluster.Offset // of the inputs
	changelogs partitionBounds
}

// fetchCommittedState asks for all tasks at once: one by one, hundreds of them take seconds where a broker is milliseconds away.
//
// The offsets come first. A transaction of the task's last owner may be ending right now, and the group, the changelogs and the outputs
// learn of that one by one. Once the offsets say that it is committed, its records are in the changelogs, though perhaps not to be read
// yet; so restore reads on until nothing there is undecided. The other way round the store could lack what the offsets have.
func (i *Instance) fetchCommittedState(ctx context.Context, tasks []TaskID) (committedState, error) {
	var offsets []cluster.Offset
	err := i.retry(ctx, func() (err error) {
		offsets, err = i.cluster.Offsets(ctx, i.config.Application, i.inputs(tasks))
		return err
	})
	if err != nil {
		return committedState{}, err
	}
	result := committedState{offsets: make(map[moldau.TopicPartition]cluster.Offset)}
	for _, o := range offsets {
		result.offsets[o.TopicPartition] = o
	}
	var changelogs []moldau.TopicPartition
	for _, id := range tasks {
		for _, spec := range i.plan.Subs[id.Sub].Stores {
			if spec.Changelog {
				changelogs = append(changelogs, moldau.TopicPartition{Topic: i.changelog(spec.Name), Partition: id.Partition})
			}
		}
	}
	result.changelogs, err = i.fetchBounds(ctx, changelogs)
	return result, err
}

// partitionBounds says where partitions begin and end.
type partitionBounds map[moldau.TopicPartition]cluster.Bounds

// fetchBounds asks until it has those of all partitions.
func (i *Instance) fetchBounds(ctx context.Context, partitions []moldau.TopicPartition) (partitionBounds, error) {
	table := make(partitionBounds)
	if len(partitions) == 0 {
		return table, nil
	}
	return table, i.retry(ctx, func() error {
		all, err := i.cluster.Bounds(ctx, partitions)
		for _, b := range all {
			table[b.TopicPartition] = b
		}
		return err
	})
}
