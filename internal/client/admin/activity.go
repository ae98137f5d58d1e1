package admin

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
)

// Activity holds the offsets and sizes of all partitions and groups that the client may describe.
// The difference between two of them is the traffic in between. What a broker did not report is
// missing. The type Offsets holds any int64 by topic and partition, also a size or a lag.
type Activity struct {
	Topics       kadm.TopicDetails
	OffsetBounds                    // Start and End: the log start and end offsets, by topic and partition
	RecordsEnd   Offsets            // End without the transaction markers at the end
	Sizes        map[int32]Offsets  // bytes of each replica, by broker
	Remote       Offsets            // bytes in tiered storage; only ReadUsage sets it
	Committed    map[string]Offsets // by group; nil if the groups cannot be listed
	// ShareLags holds the lag of each share group, whose start offsets are in Committed.
	ShareLags map[string]Offsets
	// LacksGroups is set if Committed is known to omit groups, so that totals would be too low.
	LacksGroups bool
}

// ReadActivity returns the current Activity, with Sizes only if withSizes is set. They need DESCRIBE on
// the cluster. It fails only if there is no metadata.
func (cl *Client) ReadActivity(ctx context.Context, withSizes bool) (a Activity, err error) {
	if a.Topics, err = cl.TopicDetails(ctx); err != nil {
		return a, err
	}

	withLeader := ledPartitions(a.Topics) // the partitions that have a leader
	var wg sync.WaitGroup
	if withSizes {
		wg.Go(func() { a.Sizes = cl.allReplicaSizes(ctx) })
	}
	// The start offsets come first, or records that are deleted once committed would seem unread.
	a.Start, _ = cl.ListOffsets(ctx, withLeader, TimestampEarliest, ReadUncommitted)
	wg.Go(func() {
		groups, err := cl.ListGroups(ctx, nil /* states */, nil /* types */)
		a.LacksGroups = err != nil
		if IsUsableList(err) {
			a.Committed, a.ShareLags = cl.allCommittedOffsets(ctx, groups)
		}
	})
	wg.Go(func() { a.RecordsEnd, _ = cl.ListOffsets(ctx, withLeader, timestampRecordsEnd, ReadUncommitted) })
	a.End, _ = cl.ListOffsets(ctx, withLeader, TimestampLatest, ReadUncommitted)
	wg.Wait()
	return a, nil
}

func (cl *Client) allReplicaSizes(ctx context.Context) map[int32]Offsets {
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

func (cl *Client) allCommittedOffsets(
	ctx context.Context, groups []GroupSummary,
) (committed, shareLags map[string]Offsets) {
	committed = map[string]Offsets{}
	shareLags = map[string]Offsets{}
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
	for name, g := range shareGroups {
		if progress, err := newShareProgress(name, g.Offsets); err == nil && g.Err == nil {
			committed[name] = progress.starts
			shareLags[name] = progress.lags
		}
	}
	for name, r := range fetched {
		if r.Err != nil {
			continue
		}
		committed[name] = Offsets{}
		r.Fetched.Each(func(o kadm.OffsetResponse) {
			if o.Err == nil && o.At >= 0 {
				committed[name].Set(o.Topic, o.Partition, o.At)
			}
		})
	}
	return committed, shareLags
}

// Lag returns the numbers of records that are waiting for a group, and that were deleted before it
// read them, in the partitions for which it has committed offsets. It reports false if the lag of one
// of them is unknown.
func (a Activity) Lag(group string) (waiting, deletedUnread int64, ok bool) {
	committed, ok := a.Committed[group]
	for topic, partitions := range committed {
		for p, offset := range partitions {
			if end := a.End.Lookup(topic, p); end != nil {
				recordsEnd := LagEnd(*end, a.RecordsEnd.Lookup(topic, p))
				records, deleted := splitLag(offset, a.Start.Lookup(topic, p), recordsEnd)
				if lag := a.ShareLags[group].Lookup(topic, p); lag != nil {
					records = min(records, *lag) // without the finished records after the start offset
				}
				waiting += records
				deletedUnread += deleted
			} else if _, exists := a.Topics[topic].Partitions[p]; exists {
				ok = false
			}
		}
	}
	return waiting, deletedUnread, ok
}

// LacksCommits reports whether a topic of a group has records in a partition without a committed offset.
// Its Lag is then a lower bound.
func (a Activity) LacksCommits(group string) bool {
	for topic, committed := range a.Committed[group] {
		for p := range a.Topics[topic].Partitions {
			_, isCommitted := committed[p]
			end := a.End.Lookup(topic, p)
			if !isCommitted && (end == nil || LagEnd(*end, a.RecordsEnd.Lookup(topic, p)) > a.Start[topic][p]) {
				return true
			}
		}
	}
	return false
}
