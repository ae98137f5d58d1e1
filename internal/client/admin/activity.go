package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
)

// Activity holds the offsets and sizes of all partitions and groups that the client may describe.
// The difference between two of them is the traffic in between. What a broker did not report is
// missing. The type Offsets holds any int64 by topic and partition, also a size.
type Activity struct {
	Topics kadm.TopicDetails
	LogOffsets
	Sizes  map[int32]Offsets   // bytes of each replica, by broker
	Remote Offsets             // bytes in tiered storage; only ReadUsage sets it
	Groups map[string]Progress // nil if the groups cannot be listed
	// assigned has, by group, the topics of which a member has a partition.
	assigned map[string][]string
	// LacksGroups is set if Groups is known to omit some, so that totals would be too low.
	LacksGroups bool
}

// ReadActivity returns the current Activity, with Sizes only if withSizes is set. They need DESCRIBE on
// the cluster. It fails only if there is no metadata. A silent broker delays each step by a few seconds.
func (cl *Client) ReadActivity(ctx context.Context, withSizes bool) (a Activity, err error) {
	if a.Topics, err = cl.TopicDetails(ctx); err != nil {
		return a, err
	}
	var wg sync.WaitGroup
	if withSizes {
		wg.Go(func() { a.Sizes = cl.allReplicaSizes(ctx) })
	}
	var groups []GroupSummary
	var listing sync.WaitGroup
	listing.Go(func() { groups, err = cl.ListGroups(ctx, nil /* states */, nil /* types */) })
	a.LogOffsets = cl.ReadLogOffsets(ctx, ledPartitions(a.Topics), func() {
		listing.Wait()
		a.LacksGroups = err != nil
		if IsUsableList(err) {
			wg.Go(func() { a.assigned = cl.allAssignedTopics(ctx, groups) })
			a.Groups = cl.allProgress(ctx, groups)
		}
	})
	wg.Wait()
	return a, nil
}

// SilentLeaders returns the brokers that have reported none of the end offsets that they were asked for.
func (a Activity) SilentLeaders() (silent []int32) {
	hasReported := map[int32]bool{}
	a.Topics.EachPartition(func(p kadm.PartitionDetail) {
		hasReported[p.Leader] = hasReported[p.Leader] || a.End.Lookup(p.Topic, p.Partition) != nil
	})
	for _, leader := range slices.Sorted(maps.Keys(hasReported)) {
		if leader >= 0 && !hasReported[leader] {
			silent = append(silent, leader)
		}
	}
	return silent
}

func (cl *Client) allReplicaSizes(ctx context.Context) map[int32]Offsets {
	ctx, end := cl.LimitDetail(ctx, "sizes")
	defer end()
	sizes := map[int32]Offsets{}
	brokers, _ := cl.Kadm.DescribeAllLogDirs(ctx, nil) // partial results are acceptable
	for id, dirs := range brokers {
		if len(dirs) > 0 {
			sizes[id] = Offsets{}
		}
		dirs.EachPartition(func(p kadm.DescribedLogDirPartition) {
			if !p.IsFuture {
				sizes[id].Set(p.Topic, p.Partition, p.Size)
			}
		})
	}
	return sizes
}

func (cl *Client) allProgress(ctx context.Context, groups []GroupSummary) map[string]Progress {
	ctx, end := cl.LimitDetail(ctx, "offsets")
	defer end()
	var names, shareNames []string
	for _, g := range groups {
		if g.Type == ShareGroupType {
			shareNames = append(shareNames, g.Name)
		} else {
			names = append(names, g.Name)
		}
	}
	var shareGroups kadm.DescribedShareGroupsOffsets
	var wg sync.WaitGroup
	if len(shareNames) > 0 {
		// An error leaves out the groups of one coordinator.
		wg.Go(func() { shareGroups, _ = cl.Kadm.DescribeShareGroupOffsets(ctx, shareNames...) })
	}
	fetched := cl.Kadm.FetchManyOffsets(ctx, names...)
	wg.Wait()
	all := map[string]Progress{}
	for name, g := range shareGroups {
		if progress, err := newShareProgress(name, g.Offsets); err == nil && g.Err == nil {
			all[name] = progress
		}
	}
	for name, r := range fetched {
		if r.Err == nil {
			all[name] = newProgress(r.Fetched)
		}
	}
	return all
}

// allAssignedTopics omits share groups, which have an offset in each assigned partition.
func (cl *Client) allAssignedTopics(ctx context.Context, groups []GroupSummary) map[string][]string {
	ctx, end := cl.LimitDetail(ctx, "assignments")
	defer end()
	active := map[string][]string{} // by type
	for _, g := range groups {
		if g.State != "Empty" {
			kind := cmp.Or(g.Type, "classic")
			active[kind] = append(active[kind], g.Name)
		}
	}
	topics := map[string][]string{}
	// An error leaves out the groups of one coordinator. An empty list would ask for all.
	if names := active["classic"]; names != nil {
		described, _ := cl.Kadm.DescribeGroups(ctx, names...)
		for name, g := range described {
			topics[name] = g.AssignedPartitions().Topics()
		}
	}
	if names := active["consumer"]; names != nil {
		described, _ := cl.Kadm.DescribeConsumerGroups(ctx, names...)
		for name, g := range described {
			topics[name] = g.AssignedPartitions().Topics()
		}
	}
	for _, name := range active[StreamsGroupType] {
		_, assigned, _ := cl.describeStreamsMembers(ctx, name)
		topics[name] = slices.Collect(maps.Keys(assigned))
	}
	return topics
}

// TopicsOf returns the topics in which a group has an offset or an assigned partition.
func (a Activity) TopicsOf(group string) []string {
	topics := slices.AppendSeq(slices.Clone(a.assigned[group]), maps.Keys(a.Groups[group].Next))
	slices.Sort(topics)
	return slices.Compact(topics)
}

// Lag returns the lag of a group in some of its topics. startsAtOldest is that of Progress.
func (a Activity) Lag(group string, topics []string, startsAtOldest bool) (lag Lag) {
	progress, isKnown := a.Groups[group]
	if !isKnown {
		return UnknownLag()
	}
	progress.StartsAtOldest = startsAtOldest
	for _, topic := range topics {
		lag.Add(a.MeasureTopic(progress, topic, a.Topics[topic].Partitions.Numbers()))
	}
	return lag
}

// GroupLag returns the lag of a group in all its topics.
func (a Activity) GroupLag(group string) Lag {
	return a.Lag(group, a.TopicsOf(group), false /* startsAtOldest */)
}
