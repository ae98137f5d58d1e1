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

// SourcePartitionCount is like Instance.SourcePartitionCount.
func (t *Task) SourcePartitionCount(s Source) int32 { return t.worker.instance.SourcePartitionCount(s) }

// SourcePartitionCount returns the largest partition count of the topics that s reads, or 0 if none
// is known. The topics of a pattern have the same count if their sub-topology has a store.
func (i *Instance) SourcePartitionCount(s Source) int32 {
	return i.largestPartitionCount(&Subtopology{Sources: []Source{s}}, true /* ignoreUnknown */)
}

// InputKey returns the serialized key of the current input record, or nil if there is no such record.
func (t *Task) InputKey() []byte {
	if t.In == nil {
		return nil
	}
	return t.In.raw.Key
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
	t.fetchRecords(topic, offset, func(r *record.Record) bool {
		if len(r.Key) > 0 {
			keys = append(keys, bytes.Clone(r.Key))
		}
		return len(keys) < maxFetchedKeys
	})
	return keys
}

// FetchKey returns the key and the headers of the record at offset in the task's partition of topic.
// ok is false if the record is deleted or the fetch fails.
func (t *Task) FetchKey(topic string, offset moldau.Offset) (found record.Record, ok bool) {
	t.fetchRecords(topic, offset, func(r *record.Record) bool {
		ok = r.Offset == offset
		found.Key = bytes.Clone(r.Key)
		for _, h := range r.Headers {
			found.Headers = append(found.Headers, moldau.Header{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)})
		}
		return false
	})
	return found, ok
}

// fetchRecords makes one fetch, and passes its records to visit until that returns false.
func (t *Task) fetchRecords(topic string, offset moldau.Offset, visit func(*record.Record) bool) {
	ctx, cancel := context.WithTimeout(t.worker.ctx, optionalRequestTimeout)
	defer cancel()
	p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
	from := cluster.At(p, max(offset, t.bounds[p].LogStart))
	fetched, err := t.worker.instance.cluster.Fetch(ctx, []cluster.Position{from}, 0 /* wait */)
	if err != nil || len(fetched) == 0 {
		return
	}
	batches, _, _ := fetched[0].CommittedBatches(from)
	var codecs record.Codecs
	var cursor record.Cursor
	var r record.Record
	for _, b := range batches {
		err := cursor.Open(&codecs, b)
		for more := true; more && err == nil; {
			more, err = cursor.Next(&r)
			if more && r.Offset >= from.Offset && !visit(&r) {
				return
			}
		}
	}
}
