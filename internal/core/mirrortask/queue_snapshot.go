package mirrortask

import (
	"encoding/base64"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A mirror's snapshot holds the delivery state of a queue as the metadata of its start offsets, which
// otherwise have none. The state thereby passes through a chain of mirrors, is stored only if the queue
// has changed, and is ignored by releases that do not know it.
const queueStatePrefix = "state:"

// queueStatesBytesMax keeps the states far below the limit of a snapshot. Beyond it, a partition has
// only its start offset, which is better than no snapshot.
const queueStatesBytesMax = 12 << 20

// SnapshotQueues returns the queues as a snapshot stores them, in name order.
func SnapshotQueues(queues map[string]Group) (snapshots []staterecord.GroupSnapshot) {
	room := queueStatesBytesMax
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		queue := queues[name]
		offsets := queue.Offsets.Rewrite(func(o staterecord.GroupOffset) (staterecord.GroupOffset, bool) {
			if text := encodeQueueState(queue.States[o.TopicPartition]); len(text) <= room {
				o.Metadata = text
				room -= len(text)
			}
			return o, true
		})
		snapshots = append(snapshots, staterecord.GroupSnapshot{Group: name, IsQueue: true, Offsets: offsets})
	}
	return snapshots
}

// encodeQueueState returns "" for a state that says no more than its start offset.
func encodeQueueState(state staterecord.ShareState) string {
	if len(state.Batches)+len(state.Redriven) == 0 {
		return ""
	}
	state = state.Clone()
	state.LogEpochs = nil // those of the source mean nothing here
	for _, batches := range [...][]staterecord.StateBatch{state.Batches, state.Redriven} {
		for i := range batches {
			batches[i].Holder = 0 // no member returns to its locks after a failover
		}
	}
	return queueStatePrefix + base64.RawURLEncoding.EncodeToString(staterecord.EncodeMessage(&state))
}

// GroupOf returns a group of a snapshot. A queue has the states that SnapshotQueues has stored.
func GroupOf(s *staterecord.GroupSnapshot) Group {
	if !s.IsQueue {
		return Group{Offsets: s.Offsets}
	}
	queue := Group{IsQueue: true, States: QueueStates{}}
	queue.Offsets = s.Offsets.Rewrite(func(o staterecord.GroupOffset) (staterecord.GroupOffset, bool) {
		// The start offsets differ if the snapshot has lowered one to the end of its log.
		if state, ok := decodeQueueState(o.Metadata); ok && state.Start == o.Offset {
			queue.States[o.TopicPartition] = state
		}
		o.Metadata = ""
		return o, true
	})
	return queue
}

func decodeQueueState(text string) (state staterecord.ShareState, ok bool) {
	text, hasState := strings.CutPrefix(text, queueStatePrefix)
	encoded, err := base64.RawURLEncoding.DecodeString(text)
	ok = hasState && err == nil && staterecord.DecodeMessage(encoded, &state) == nil
	return state, ok
}
