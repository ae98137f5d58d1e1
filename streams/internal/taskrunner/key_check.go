package taskrunner

import (
	"bytes"
	"context"
	"fmt"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Package streams checks that the keys of joined topics are in the partitions that the topology
// assumes. This file gives that check access to the instance.

// Shared returns a map in which tasks and queries share values for the life of the instance.
func (i *Instance) Shared() *sync.Map { return &i.shared }

// Shared returns the result of Instance.Shared.
func (t *Task) Shared() *sync.Map { return t.worker.instance.Shared() }

// Application returns Config.Application.
func (t *Task) Application() string { return t.worker.instance.config.Application }

// HasQueryEndpoint reports whether other instances may route queries to this one.
func (t *Task) HasQueryEndpoint() bool { return t.worker.instance.config.QueryEndpoint != "" }

// InputPartitions returns the partition count of a topic that the task reads, by its full name.
func (t *Task) InputPartitions(topic string) int32 {
	n, _ := t.worker.instance.cachedPartitionCount(topic)
	return n
}

// Stop ends the task without a commit, and the application with err. Config.OnFailure is not
// called.
func (t *Task) Stop(err error) {
	if t.fatal == nil {
		t.fatal = fmt.Errorf("task %v: %w", t.ID, err)
	}
}

// maxFetchedKeys limits the result of FetchKeys.
const maxFetchedKeys = 100

// FetchKeys returns the first non-empty keys in the task's partition of topic. It starts at offset,
// or at the log start if that is later. The keys only serve to explain an error, so it makes a
// single fetch and ignores failures.
func (t *Task) FetchKeys(topic string, offset moldau.Offset) (keys [][]byte) {
	ctx, cancel := context.WithTimeout(t.worker.ctx, optionalRequestTimeout)
	defer cancel()
	p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
	from := cluster.At(p, max(offset, t.bounds[p].LogStart))
	fetched, err := t.worker.instance.cluster.Fetch(ctx, []cluster.Position{from}, 0 /* wait */)
	if err != nil || len(fetched) == 0 {
		return nil
	}
	batches, _, _ := fetched[0].CommittedBatches(from)
	var codecs record.Codecs
	var cursor record.Cursor
	var r record.Record
	for _, b := range batches {
		err := cursor.Open(&codecs, b)
		for more := true; more && err == nil && len(keys) < maxFetchedKeys; {
			more, err = cursor.Next(&r)
			if more && r.Offset >= from.Offset && len(r.Key) > 0 {
				keys = append(keys, bytes.Clone(r.Key))
			}
		}
		if len(keys) == maxFetchedKeys {
			break
		}
	}
	return keys
}
