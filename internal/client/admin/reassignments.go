package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// Reassignment is a reassignment in progress (KIP-455).
type Reassignment struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Replicas  []int32 `json:"replicas"` // including Adding and Removing
	Adding    []int32 `json:"adding"`
	Removing  []int32 `json:"removing"`
	// Bytes is the size of the partition times the number of added replicas, and CopiedBytes how
	// much of that they have. Brokers that do not respond count as empty.
	Bytes       int64 `json:"bytes"`
	CopiedBytes int64 `json:"copiedBytes"`
}

// Reassignments returns the reassignments in progress, sorted by topic and partition.
func (cl *Client) Reassignments(ctx context.Context) ([]Reassignment, error) {
	running, err := cl.listReassignments(ctx)
	if err != nil {
		return []Reassignment{}, err
	}
	if len(running) == 0 {
		return []Reassignment{}, nil
	}
	sizes, _ := cl.replicaSizes(ctx, running.partitions()) // partial results are acceptable
	var list []Reassignment
	for tp, r := range running {
		r.Bytes, r.CopiedBytes = sizes.progress(tp, r.Adding)
		list = append(list, r)
	}
	slices.SortFunc(list, func(a, b Reassignment) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return list, nil
}

// reassignmentSet holds reassignments without their sizes.
type reassignmentSet map[moldau.TopicPartition]Reassignment

func (s reassignmentSet) partitions() (set kadm.TopicsSet) {
	for tp := range s {
		set.Add(tp.Topic, tp.Partition)
	}
	return set
}

func (cl *Client) listReassignments(ctx context.Context) (reassignmentSet, error) {
	req := kmsg.NewPtrListPartitionReassignmentsRequest()
	req.TimeoutMillis = cl.timeoutMillis
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, Translate(err)
	}
	running := reassignmentSet{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			running[moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = Reassignment{
				Topic:     t.Topic,
				Partition: p.Partition,
				Replicas:  p.Replicas,
				Adding:    append([]int32{}, p.AddingReplicas...),
				Removing:  append([]int32{}, p.RemovingReplicas...),
			}
		}
	}
	return running, nil
}

// CancelReassignments cancels all reassignments in progress, removes their throttles, and returns
// those that it cancelled. The partitions return to their original replicas. If that could lose
// records, the controller rejects it for that partition, and the error says so.
func (cl *Client) CancelReassignments(ctx context.Context) ([]Reassignment, error) {
	return cl.CancelSelected(ctx, func(Reassignment) bool { return true })
}

// CancelSelected is like CancelReassignments for some of them. The throttles stay while others run.
func (cl *Client) CancelSelected(ctx context.Context, isSelected func(Reassignment) bool) ([]Reassignment, error) {
	cancelled := []Reassignment{}
	all, err := cl.Reassignments(ctx)
	if err != nil {
		return cancelled, err
	}
	running := slices.DeleteFunc(slices.Clone(all), func(r Reassignment) bool { return !isSelected(r) })
	var req kadm.AlterPartitionAssignmentsReq
	for _, r := range running {
		req.CancelAssign(r.Topic, r.Partition)
	}
	results, err := cl.Kadm.AlterPartitionAssignments(ctx, req)
	if err != nil {
		return cancelled, Translate(err)
	}
	var errs []error
	for _, r := range running {
		// The controller responds for every partition of the request.
		switch result := results[r.Topic][r.Partition]; {
		case result.Err == nil:
			cancelled = append(cancelled, r)
		case !errors.Is(result.Err, kerr.NoReassignmentInProgress):
			errs = append(errs, TranslateError(result.Err, r.Topic, result.ErrMessage))
		}
	}
	if len(errs) > 0 || len(running) < len(all) {
		return cancelled, errors.Join(errs...)
	}
	// No reassignment is left, so this also removes the throttles that an interrupted command has
	// left behind. It keeps each list of throttled replicas that is "*", and then also the rates.
	return cancelled, cl.removeThrottles(ctx)
}

// logSizeSet holds what brokers report about their log directories.
type logSizeSet struct {
	bytes    map[moldau.TopicPartition]map[int32]int64 // by broker
	cordoned map[int32]bool                            // by broker: all its directories are cordoned (KIP-1066)
}

// replicaSizes asks the brokers for the sizes of the given partitions, or of all if it is nil. After
// an error, the result has the responses of the other brokers.
func (cl *Client) replicaSizes(ctx context.Context, partitions kadm.TopicsSet) (logSizeSet, error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	for _, t := range partitions.Sorted() {
		req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	sizes := logSizeSet{map[moldau.TopicPartition]map[int32]int64{}, map[int32]bool{}}
	var firstErr error
	for _, shard := range cl.Kafka.RequestSharded(ctx, req) {
		resp, _ := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		if shard.Err == nil {
			shard.Err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if shard.Err != nil {
			firstErr = cmp.Or(firstErr, fmt.Errorf("cannot read the log sizes of broker %d: %w",
				shard.Meta.NodeID, Translate(shard.Err)))
			continue
		}
		sizes.add(shard.Meta.NodeID, resp.Dirs)
	}
	return sizes, firstErr
}

func (s logSizeSet) add(broker int32, dirs []kmsg.DescribeLogDirsResponseDir) {
	// A broker counts as cordoned if each of its directories is cordoned or has failed.
	s.cordoned[broker] = len(dirs) > 0
	for _, dir := range dirs {
		s.cordoned[broker] = s.cordoned[broker] && (dir.IsCordoned || dir.ErrorCode != 0)
		for _, t := range dir.Topics {
			for _, p := range t.Partitions {
				tp := moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				if s.bytes[tp] == nil {
					s.bytes[tp] = map[int32]int64{}
				}
				if !p.IsFuture { // not a copy on its way to another directory
					s.bytes[tp][broker] = p.Size
				}
			}
		}
	}
}

// largest returns the size of the largest replica of a partition.
func (s logSizeSet) largest(tp moldau.TopicPartition) (size int64) {
	for _, n := range s.bytes[tp] {
		size = max(size, n)
	}
	return size
}

// progress returns how many bytes the added replicas of a partition need, and how many they have.
func (s logSizeSet) progress(tp moldau.TopicPartition, adding []int32) (needed, copied int64) {
	for _, id := range adding {
		needed += s.largest(tp)
		copied += s.bytes[tp][id]
	}
	return needed, copied
}

// without returns the elements of a that are not in b.
func without(a, b []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(a), func(id int32) bool { return slices.Contains(b, id) })
}
