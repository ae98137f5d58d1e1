package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
)

// TopicUsage is how much a topic holds. A value is nil if a partition's leader has not reported it.
type TopicUsage struct {
	Offsets *int64 `json:"offsets"` // offsets in use, including markers and compacted records
	Bytes   *int64 `json:"bytes"`   // on the leaders' disks, so without replicas and remote segments
	// RemoteBytes is the size in tiered storage, or nil if the topic is not tiered. Recent records count
	// in both sizes.
	RemoteBytes *int64 `json:"remoteBytes,omitempty"`
}

// ReadUsage returns an Activity with the start offsets, end offsets and sizes of some
// topics, but without groups. It has what their leaders report in time.
func (cl *Client) ReadUsage(ctx context.Context, topics kadm.TopicDetails) Activity {
	ctx, end := cl.LimitDetail(ctx, "offsets and sizes")
	defer end()
	a := Activity{Topics: topics}
	var wg sync.WaitGroup
	wg.Go(func() { a.Sizes = cl.sizesOnLeaders(ctx, topics) })
	wg.Go(func() { a.Remote = cl.RemoteSizes(ctx, topics) })
	wg.Go(func() { a.Start = cl.leaderOffsets(ctx, topics, TimestampEarliest) })
	wg.Go(func() { a.End = cl.leaderOffsets(ctx, topics, TimestampLatest) })
	wg.Wait()
	return a
}

// RemoteSizes returns the bytes that the partitions of the tiered ones among topics have in remote storage.
// After an error, and with Apache Kafka, it returns none.
func (cl *Client) RemoteSizes(ctx context.Context, topics kadm.TopicDetails) Offsets {
	only := "" // all topics
	if len(topics) == 1 {
		only = topics.Names()[0]
	}
	logs, _ := cl.RemoteLogs(ctx, only, false /* withSegments */)
	sizes := Offsets{}
	for _, l := range logs {
		if l.Tiered || l.Bytes > 0 {
			sizes.Set(l.Topic, l.Partition, l.Bytes)
		}
	}
	return sizes
}

// sizesOnLeaders returns the bytes of the topics' replicas on the brokers that lead any of them, by broker.
func (cl *Client) sizesOnLeaders(ctx context.Context, topics kadm.TopicDetails) map[int32]Offsets {
	leaders := slices.Collect(maps.Keys(partitionsByLeader(topics)))
	dirs, _ := cl.DescribeLogDirs(ctx, leaders, topics.TopicsSet()) // partial results are acceptable
	sizes := map[int32]Offsets{}
	for _, dir := range dirs {
		if sizes[dir.Broker] == nil {
			sizes[dir.Broker] = Offsets{}
		}
		for _, r := range dir.Replicas {
			if !r.IsFuture {
				sizes[dir.Broker].Set(r.Topic, r.Partition, r.Bytes)
			}
		}
	}
	return sizes
}

// leaderSizes returns the size in bytes of each partition's log on its leader.
func (a Activity) leaderSizes() Offsets {
	sizes := Offsets{}
	a.Topics.EachPartition(func(p kadm.PartitionDetail) {
		if size := a.Sizes[p.Leader].Lookup(p.Topic, p.Partition); size != nil {
			sizes.Set(p.Topic, p.Partition, *size)
		}
	})
	return sizes
}

func ledPartitions(topics kadm.TopicDetails) map[string][]int32 {
	withLeader := map[string][]int32{}
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if p.Leader >= 0 {
			withLeader[p.Topic] = append(withLeader[p.Topic], p.Partition)
		}
	})
	return withLeader
}

// Usage sums up the partitions of a topic.
func (a Activity) Usage(t kadm.TopicDetail) TopicUsage {
	u := TopicUsage{Offsets: new(int64), Bytes: new(int64)}
	for number, p := range t.Partitions {
		start := a.Start.Lookup(t.Topic, number)
		end := a.End.Lookup(t.Topic, number)
		if u.Offsets != nil && start != nil && end != nil {
			*u.Offsets += max(*end-*start, 0) // the two were read at different times
		} else {
			u.Offsets = nil
		}
		if size := a.Sizes[p.Leader].Lookup(t.Topic, number); u.Bytes != nil && size != nil {
			*u.Bytes += *size
		} else {
			u.Bytes = nil
		}
	}
	for _, size := range a.Remote[t.Topic] {
		u.RemoteBytes = cmp.Or(u.RemoteBytes, new(int64))
		*u.RemoteBytes += size
	}
	return u
}

// LogDir describes one log directory of a broker.
type LogDir struct {
	Broker      int32        `json:"nodeId"`
	Path        string       `json:"path"`
	Error       string       `json:"error,omitempty"` // why it is offline
	Cordoned    bool         `json:"cordoned"`
	Full        bool         `json:"full"`        // produce requests are rejected
	LowOnSpace  bool         `json:"lowOnSpace"`  // but not Full
	Bytes       int64        `json:"bytes"`       // of Replicas
	TotalBytes  int64        `json:"totalBytes"`  // of its file system; -1 if unknown
	UsableBytes int64        `json:"usableBytes"` // free; -1 if unknown
	Replicas    []DirReplica `json:"replicas"`    // sorted by topic and partition
}

// DirReplica is a replica in a LogDir.
type DirReplica struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Bytes     int64  `json:"bytes"`
	IsFuture  bool   `json:"future"` // it is being copied from another directory of the broker
}

// LogDirs describes the log directories of some brokers, sorted by broker and path. It lists the given
// partitions, or all if that is nil. With an error, it returns the responses of the other brokers.
func (cl *Client) LogDirs(ctx context.Context, brokers []int32, partitions kadm.TopicsSet) ([]LogDir, error) {
	dirs, err := cl.DescribeLogDirs(ctx, brokers, partitions)
	// Only a broker knows how much space it reserves, so Full and LowOnSpace take another request.
	cl.addSpaceConditions(context.WithoutCancel(ctx), dirs) // a silent broker may have used up the time
	return dirs, err
}

// DescribeLogDirs is like LogDirs, but does not set Full and LowOnSpace.
func (cl *Client) DescribeLogDirs(ctx context.Context, brokers []int32, partitions kadm.TopicsSet) ([]LogDir, error) {
	described := make([]kadm.DescribedLogDirs, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			var err error
			if described[i], err = cl.Kadm.DescribeBrokerLogDirs(ctx, id, partitions); err != nil {
				errs[i] = fmt.Errorf("cannot describe the log directories of broker %d: %w", id, Translate(err))
			}
		})
	}
	wg.Wait()
	dirs := []LogDir{}
	for _, ofBroker := range described {
		ofBroker.Each(func(d kadm.DescribedLogDir) { dirs = append(dirs, newLogDir(d)) })
	}
	slices.SortFunc(dirs, func(a, b LogDir) int {
		return cmp.Or(cmp.Compare(a.Broker, b.Broker), cmp.Compare(a.Path, b.Path))
	})
	return dirs, errors.Join(errs...)
}

func newLogDir(d kadm.DescribedLogDir) LogDir {
	dir := LogDir{
		Broker:      d.Broker,
		Path:        d.Dir,
		Cordoned:    d.IsCordoned,
		Bytes:       d.Size(),
		TotalBytes:  d.TotalBytes,
		UsableBytes: d.UsableBytes,
		Replicas:    []DirReplica{},
	}
	if d.Err != nil {
		dir.Error = d.Err.Error()
	}
	for _, p := range d.Topics.Sorted() {
		dir.Replicas = append(dir.Replicas, DirReplica{p.Topic, p.Partition, p.Size, p.IsFuture})
	}
	return dir
}

// readSizes sets the Bytes of the brokers that have responded. It leaves them nil after an error. A
// survey is one round of probes of all brokers.
func (s *survey) readSizes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	dirs, _ := s.client.DescribeLogDirs(ctx, s.responding(), nil /* partitions */)
	sizes := map[int32]int64{}
	for _, dir := range dirs {
		sizes[dir.Broker] += dir.Bytes
	}
	for i, b := range s.brokers {
		if size, ok := sizes[b.ID]; ok {
			s.brokers[i].Bytes = &size
		}
	}
}

// MeasuredGroup is a group and its lag.
type MeasuredGroup struct {
	GroupSummary
	Lag
	// KnownRecords replaces Lag.Records in JSON. It is nil if that is unknown, or the group reads no topic.
	KnownRecords *int64 `json:"lagRecords"`
}

// MeasureGroup adds the lag to a group.
func (a Activity) MeasureGroup(g GroupSummary) MeasuredGroup {
	measured := MeasuredGroup{GroupSummary: g, Lag: a.GroupLag(g.Name)}
	if !measured.IsUnknown() && len(a.TopicsOf(g.Name)) > 0 {
		measured.KnownRecords = &measured.Records
	}
	return measured
}

// MeasureGroups adds the lag to groups, as far as the brokers report it in time.
func (cl *Client) MeasureGroups(ctx context.Context, groups []GroupSummary) []MeasuredGroup {
	measured := make([]MeasuredGroup, len(groups))
	if len(groups) == 0 {
		return measured
	}
	ctx, end := cl.LimitDetail(ctx, "lags")
	defer end()
	activity, _ := cl.ReadActivity(ctx, false /* withSizes */) // what it lacks is unknown
	for i, g := range groups {
		measured[i] = activity.MeasureGroup(g)
	}
	return measured
}
