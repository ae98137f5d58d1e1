package taskrunner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// Compaction removes a tombstone delete.retention.ms after it was written, at the earliest. A table that
// has not read it by then would keep the row forever. If compaction has left a gap among the unread offsets,
// which is normal after a short stop, the task therefore asks the broker whether a tombstone was among them.
// If the broker does not know, the task stops if it was last up to date more than delete.retention.ms ago.

// These name the entries with the fields of tombstoneGuard. They are no part of the checkpoint, because a
// long stop often needs `moldau streams accept` for another reason, which must not end this check.
const (
	caughtUpEntry  = offsetmeta.CaughtUpEntry
	keptUntilEntry = partitionEntryPrefix + "K"
	loadEndEntry   = partitionEntryPrefix + "E"
)

// tombstoneGuard belongs to an input partition whose records become the stored rows of a table.
type tombstoneGuard struct {
	task  *Task
	topic cluster.Description
	// caughtUpAt is the wall-clock time at which the task was last up to date, or busy with the first load.
	caughtUpAt moldau.Timestamp
	committed  moldau.Timestamp // the value of caughtUpAt in the last commit
	// keptUntil is the time until which the unread tombstones from loadEnd on are certain to remain. It is
	// committed, because a retention that is raised after that time brings none back.
	keptUntil moldau.Timestamp
	// loadEnd is where the table's first load ends. The gaps below it do not count unless the load is
	// interrupted for long, or a table that takes longer than the retention could never be loaded.
	loadEnd moldau.Offset
}

// describeTableTopics is a part of the restore, because it sends requests.
func (t *Task) describeTableTopics(ctx context.Context) error {
	i := t.worker.instance
	t.tableTopics = make(map[string]cluster.Description)
	for _, source := range t.sub.Sources {
		if !source.FeedsStoredTable {
			continue
		}
		for _, topic := range i.topicsOf(source) {
			description, err := i.stores.Describe(ctx, topic)
			if err != nil {
				return err
			}
			t.tableTopics[topic] = description
		}
	}
	return nil
}

// tableTopicsInterval is how soon a running task follows a change of delete.retention.ms.
const tableTopicsInterval = time.Minute

// refreshTableTopics sets next.tableTopics, from new requests if they are due. previous may be nil.
func (pp *progressPoller) refreshTableTopics(ctx context.Context, previous, next *progressSnapshot) {
	if previous == nil {
		next.tableTopics = make(map[string]cluster.Description)
		pp.describedAt = next.at
		return
	}
	next.tableTopics = previous.tableTopics
	if next.at.Sub(pp.describedAt) < tableTopicsInterval {
		return
	}
	pp.describedAt = next.at
	next.tableTopics = maps.Clone(next.tableTopics)
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	for _, source := range next.sources {
		for _, p := range source.partitions {
			wasDenied := next.tableTopics[p.Topic].IsRetentionAssumed // brokers log each denial
			if !source.FeedsStoredTable || p.Partition != 0 || wasDenied {
				continue
			}
			if description, err := pp.instance.cluster.Describe(ctx, p.Topic); err == nil {
				next.tableTopics[p.Topic] = description
			}
		}
	}
}

// guardTombstones gives p a guard if it needs one. committed is the offset that it has started from.
func (t *Task) guardTombstones(p *inputPartition, committed cluster.Offset) {
	topic, ok := t.tableTopics[p.queue.Topic]
	if !ok {
		return
	}
	g := &tombstoneGuard{task: t, topic: topic}
	found := decodeOffset(committed).entries
	_, isUnmoved := found[offsetmeta.MarkerEntry]
	caughtUpAt, hasTime := found[caughtUpEntry]
	switch {
	case p.position == 0 || !isUnmoved || (hasTime && caughtUpAt == offsetmeta.AcceptedDeletions):
		g.setCaughtUp(t.worker.now)
		g.loadEnd = t.bounds[p.queue.TopicPartition].HighWatermark
	case !hasTime: // earlier releases did not commit it, but the task ran when it processed its newest record
		g.setCaughtUp(min(max(t.StreamTime, 0), t.worker.now))
	default:
		g.setCaughtUp(caughtUpAt)
		if t.worker.now <= g.keptUntil {
			g.loadEnd = moldau.Offset(found[loadEndEntry])
		}
		if keptUntil, ok := found[keptUntilEntry]; ok {
			g.keptUntil = min(g.keptUntil, keptUntil)
		}
	}
	g.committed = g.caughtUpAt
	p.tombstones = g
	p.queue.gapsFrom = g.loadEnd
	// An accepted loss covers only what is missing at this start.
	t.commitNeeded = t.commitNeeded || (hasTime && caughtUpAt == offsetmeta.AcceptedDeletions)
}

func (g *tombstoneGuard) setCaughtUp(at moldau.Timestamp) {
	g.caughtUpAt = at
	g.keptUntil = at + moldau.Timestamp(g.topic.TombstoneRetention.Milliseconds())
}

// addEntries adds what is committed with the given position.
func (g *tombstoneGuard) addEntries(all entries, position moldau.Offset) {
	all[caughtUpEntry] = g.caughtUpAt
	g.committed = g.caughtUpAt
	if !g.topic.IsRetentionAssumed { // the real one decides as soon as it can be read
		all[keptUntilEntry] = g.keptUntil
	}
	if position < g.loadEnd {
		all[loadEndEntry] = moldau.Timestamp(g.loadEnd)
	}
}

// noteCaughtUp takes a snapshot up to whose end the task has read p, or nil.
func (p *inputPartition) noteCaughtUp(reached *progressSnapshot) {
	g := p.tombstones
	switch {
	case g == nil:
		return
	case p.position < g.loadEnd:
		g.caughtUpAt = g.task.worker.now
	case reached != nil:
		if topic, ok := reached.tableTopics[p.queue.Topic]; ok && topic != g.topic {
			g.topic = topic
			g.task.commitNeeded = true
		}
		g.setCaughtUp(moldau.Timestamp(reached.at.UnixMilli()))
	}
	// Without input there are no commits, and the next start would take the task to have been stopped.
	if saturate.Millis(g.caughtUpAt-g.committed) > max(g.topic.TombstoneRetention/10, time.Second) {
		g.task.commitNeeded = true
	}
}

// A gap is a part of a partition from which compaction has removed records.
type gap struct {
	start   moldau.Offset     // where the task has yet to read
	removed tombstone.Removed // as of a time after the fetch
}

// noteGap must precede the push of a response that was fetched from a position.
func (q *queue) noteGap(ctx context.Context, c cluster.Cluster, from cluster.Position, f *cluster.Fetched) error {
	start := max(from.Offset, q.gapsFrom)
	if !f.IsCompacted(start, maxOffset) {
		return nil
	}
	removed, err := c.RemovedTombstones(ctx, q.TopicPartition)
	if err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.next != from { // the response is stale
		return nil
	}
	if earlier := q.mu.gap; earlier != nil {
		start, removed = earlier.start, removed.Union(earlier.removed)
	}
	q.mu.gap = &gap{start: start, removed: removed}
	return nil
}

func (q *queue) takeGap() *gap {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.mu.gap
	q.mu.gap = nil
	return taken
}

// checkTombstones must be called after each pop from the queue, and before the position moves.
func (p *inputPartition) checkTombstones() error {
	g := p.tombstones
	if g == nil {
		return nil
	}
	cause := g.findLoss(p.queue.takeGap())
	if cause == "" {
		return nil
	}
	i := g.task.worker.instance
	topic := p.queue.Topic
	return public(fmt.Errorf("the table of topic %s may have missed deletions: compaction has removed unread records "+
		"of %v after offset %d, and %s. To get rid of deleted rows, %s. To continue although they may remain, "+
		"stop all instances and run `moldau streams accept %s --deleted-rows %[1]s`",
		humanize.ShellWord(topic), p.queue.TopicPartition, p.position, cause, i.replacementRemedy(topic),
		humanize.ShellWord(i.config.Application)))
}

// findLoss returns why a gap, which may be nil, has had tombstones, or "".
func (g *tombstoneGuard) findLoss(found *gap) string {
	if found == nil {
		return ""
	}
	// During the first load caughtUpAt moves on, while keptUntil still tells when that began.
	since := min(g.caughtUpAt, g.keptUntil-moldau.Timestamp(g.topic.TombstoneRetention.Milliseconds()))
	switch verdict := found.removed.Check(found.start, time.UnixMilli(int64(since))); {
	case verdict == tombstone.Missed:
		return fmt.Sprintf("the one at offset %d was a tombstone", found.removed.End-1)
	case verdict == tombstone.Complete || g.task.worker.now <= g.keptUntil:
		return ""
	case g.topic.IsRetentionAssumed:
		return fmt.Sprintf("the default of delete.retention.ms has kept their tombstones only until %s. If the "+
			"topic keeps them longer, allow the application describe-configs on it, and start again",
			formatTime(g.keptUntil))
	}
	return fmt.Sprintf("delete.retention.ms has kept their tombstones only until %s", formatTime(g.keptUntil))
}

// replacementRemedy says how to replace the rows that derive from a topic. Without LoadFirst, the records
// that are waiting would miss each row of which compaction has left only a later version.
func (i *Instance) replacementRemedy(topic string) string {
	tables := i.plan.InputTables
	at := slices.IndexFunc(tables, func(table InputTable) bool { return table.Topic == topic && table.CanReplace })
	if at < 0 {
		return store.ReloadTableRemedy
	}
	return fmt.Sprintf("stop all instances, run `moldau group seek %[2]s --topic %[3]s --to start` and `moldau "+
		"streams accept %[2]s`, and start a version in which the table %[1]s has a new name in "+
		"streams.Materialized and the option streams.LoadFirst()", tables[at].Store,
		humanize.ShellWord(i.config.Application), humanize.ShellWord(topic))
}
