package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/kit/humanize"
)

// Lag says how far a reader is behind in some partitions. Every list, page and command gets it from
// LogOffsets.Measure, whether the reader is a group, an application or a connector.
type Lag struct {
	// Records are waiting in the partitions whose lag is known. IsLowerBound means that there are others.
	Records      int64 `json:"lagRecords"`
	IsLowerBound bool  `json:"lagIsLowerBound,omitempty"`
	// DeletedUnread counts the records that the log has deleted before the reader got to them.
	DeletedUnread int64 `json:"deletedUnreadRecords"`
	// BlockedBy has the IDs of long transactions, beyond whose first record no committed one can be read.
	BlockedBy []string `json:"blockingTransactions,omitempty"`
}

// UnknownLag returns the lag of a reader about which nothing is known.
func UnknownLag() Lag { return Lag{IsLowerBound: true} }

// IsUnknown reports whether Records says nothing.
func (l Lag) IsUnknown() bool { return l.IsLowerBound && l.Records == 0 }

// Add adds the lag in other partitions.
func (l *Lag) Add(other Lag) {
	l.Records += other.Records
	l.IsLowerBound = l.IsLowerBound || other.IsLowerBound
	l.DeletedUnread += other.DeletedUnread
	if len(other.BlockedBy) > 0 {
		l.BlockedBy = slices.Compact(slices.Sorted(slices.Values(slices.Concat(l.BlockedBy, other.BlockedBy))))
	}
}

// SumLags adds up the lags in several topics.
func SumLags(byTopic map[string]Lag) (sum Lag) {
	for _, lag := range byTopic {
		sum.Add(lag)
	}
	return sum
}

// Count returns the records for a table: "12", "at least 12" or "unknown".
func (l Lag) Count() string { return l.qualify(humanize.Count(l.Records)) }

// Phrase is Count with the noun.
func (l Lag) Phrase() string { return l.qualify(humanize.Plural(l.Records, "record")) }

func (l Lag) qualify(count string) string {
	switch {
	case l.IsUnknown():
		return "unknown"
	case l.IsLowerBound:
		return "at least " + count
	}
	return count
}

// Remarks returns what follows Count or Phrase, such as "; 3 records deleted unread".
func (l Lag) Remarks() (text string) {
	if l.DeletedUnread > 0 {
		text += "; " + humanize.Plural(l.DeletedUnread, "record") + " deleted unread"
	}
	if len(l.BlockedBy) > 0 {
		text += "; behind an open transaction of " + strings.Join(l.BlockedBy, ", ")
	}
	return text
}

// Progress is how far a reader has come.
type Progress struct {
	Next Offsets // committed, or the start offsets of a share group
	// Unfinished has a share group's own count, which omits the finished records after Next.
	Unfinished Offsets
	// StartsAtOldest means that a partition without an offset will be read from its start.
	StartsAtOldest bool
}

// LogOffsets holds what the leaders have reported about some logs. The rest is missing.
type LogOffsets struct {
	OffsetBounds // End is the high watermark
	// RecordsEnd is End without the transaction markers at the end, beyond which most consumers never commit.
	RecordsEnd Offsets
	stable     Offsets                   // the last stable offsets
	blockers   map[TxnPartition][]string // as Lag.BlockedBy
}

// ReadLogOffsets calls readProgress at the moment at which its offsets fit the result. Read earlier, they could
// precede records that the reader has committed and deleted since. Read later, they could exceed the end.
func (cl *Client) ReadLogOffsets(ctx context.Context, partitions map[string][]int32, readProgress func()) LogOffsets {
	var o LogOffsets
	o.Start = cl.OptionalOffsets(ctx, partitions, TimestampEarliest)
	readProgress()
	var wg sync.WaitGroup
	wg.Go(func() { o.RecordsEnd = cl.OptionalOffsets(ctx, partitions, TimestampRecordsEnd) })
	wg.Go(func() {
		ctx, end := cl.LimitDetail(ctx, "offsets")
		defer end()
		o.stable, _ = cl.ListOffsets(ctx, partitions, TimestampLatest, ReadCommitted) // the rest is unknown
	})
	o.End = cl.OptionalOffsets(ctx, partitions, TimestampLatest)
	wg.Wait()
	if slices.ContainsFunc(slices.Collect(maps.Keys(partitions)), o.hasOpenTransaction) {
		o.blockers = cl.findLongTransactions(ctx)
	}
	return o
}

func (o LogOffsets) hasOpenTransaction(topic string) bool {
	for partition, stable := range o.stable[topic] {
		if stable < o.End[topic][partition] {
			return true
		}
	}
	return false
}

// LongTransaction is the age from which an open transaction is said to block readers.
const LongTransaction = 10 * time.Second

// findLongTransactions omits those that the user may not describe. The coordinators judge their age.
func (cl *Client) findLongTransactions(ctx context.Context) map[TxnPartition][]string {
	ctx, cancel := context.WithTimeout(ctx, cl.ProbeTimeout())
	defer cancel()
	// A lag is useful without them.
	listed, _ := cl.listTransactions(ctx, txnFilter{states: []string{"Ongoing"}, olderThan: LongTransaction})
	described, _ := cl.DescribeTxns(ctx, listed.TransactionalIDs())
	byPartition := map[TxnPartition][]string{}
	for _, t := range described {
		for _, p := range t.Partitions {
			byPartition[p] = append(byPartition[p], t.ID)
		}
	}
	return byPartition
}

// Measure returns the lag of a reader in one partition. It is unknown if the reader's offset is beyond the end.
func (o LogOffsets) Measure(reader Progress, topic string, partition int32) Lag {
	start, end := o.Start.Lookup(topic, partition), o.End.Lookup(topic, partition)
	if end == nil {
		return UnknownLag()
	}
	recordsEnd := *end
	if known := o.RecordsEnd.Lookup(topic, partition); known != nil {
		recordsEnd = min(recordsEnd, *known)
	}
	next := reader.Next.Lookup(topic, partition)
	if next == nil && start != nil && (reader.StartsAtOldest || *start >= recordsEnd) {
		next = start
	}
	if next == nil || *next > *end {
		return UnknownLag()
	}
	var lag Lag
	if start != nil {
		lag.DeletedUnread = max(*start-*next, 0)
	}
	lag.Records = max(recordsEnd-*next-lag.DeletedUnread, 0)
	if unfinished := reader.Unfinished.Lookup(topic, partition); unfinished != nil {
		lag.Records = min(lag.Records, *unfinished)
	}
	if lag.Records > 0 && *next <= o.stable[topic][partition] {
		lag.BlockedBy = o.blockers[TxnPartition{topic, partition}]
	}
	return lag
}

// MeasureTopic sums up Measure.
func (o LogOffsets) MeasureTopic(reader Progress, topic string, partitions []int32) (lag Lag) {
	for _, partition := range partitions {
		lag.Add(o.Measure(reader, topic, partition))
	}
	return lag
}

// MeasureOpenRecords returns the lag, by topic, of a reader that has read all committed records.
func (cl *Client) MeasureOpenRecords(ctx context.Context, topics []string) (map[string]Lag, error) {
	partitions, err := cl.existingPartitions(ctx, topics)
	if err != nil {
		return nil, err
	}
	logs := cl.ReadLogOffsets(ctx, partitions, func() {})
	return logs.measureTopics(Progress{Next: logs.stable}, partitions), nil
}

// measureGroup returns the lag, by topic, of a group. startsAtOldest is that of Progress.
func (cl *Client) measureGroup(
	ctx context.Context, g GroupSummary, topics []string, startsAtOldest bool,
) (map[string]Lag, error) {
	partitions, err := cl.existingPartitions(ctx, topics)
	if err != nil {
		return nil, err
	}
	var progress Progress
	logs := cl.ReadLogOffsets(ctx, partitions, func() { progress, err = cl.fetchProgress(ctx, g.Name, g.Type) })
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, err
	}
	progress.StartsAtOldest = startsAtOldest
	return logs.measureTopics(progress, partitions), nil
}

func (o LogOffsets) measureTopics(reader Progress, partitions map[string][]int32) map[string]Lag {
	lags := map[string]Lag{}
	for topic, numbers := range partitions {
		lags[topic] = o.MeasureTopic(reader, topic, numbers)
	}
	return lags
}

// existingPartitions has none for a topic that does not exist, and omits one that cannot be described.
func (cl *Client) existingPartitions(ctx context.Context, topics []string) (map[string][]int32, error) {
	partitions := map[string][]int32{}
	if len(topics) == 0 { // an empty list would ask for all
		return partitions, nil
	}
	details, err := cl.TopicMetadata(ctx, topics...)
	for topic, d := range details {
		if d.Err == nil || errors.Is(d.Err, kerr.UnknownTopicOrPartition) {
			partitions[topic] = d.Partitions.Numbers()
		}
	}
	return partitions, err
}

// fetchProgress returns the offsets of a group of a known type.
func (cl *Client) fetchProgress(ctx context.Context, group, groupType string) (Progress, error) {
	if groupType == ShareGroupType {
		return cl.fetchShareProgress(ctx, group)
	}
	responses, err := cl.Kadm.FetchOffsets(ctx, group)
	if err != nil {
		return Progress{}, GroupError(group, err)
	}
	return newProgress(responses), nil
}

// newProgress omits the partitions with an error.
func newProgress(responses kadm.OffsetResponses) Progress {
	progress := Progress{Next: Offsets{}}
	responses.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			progress.Next.Set(o.Topic, o.Partition, o.At)
		}
	})
	return progress
}
