package taskrunner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// Compaction removes a tombstone delete.retention.ms after it was written, at the earliest. A table that
// has not read it by then would keep the row forever. The task therefore stops if both of these hold:
//   - Compaction has left a gap among the unread offsets. That alone is normal after a short stop.
//   - The task was last up to date more than delete.retention.ms ago. That alone is harmless.

// caughtUpEntry names the entry with tombstoneGuard.caughtUpAt. It belongs to the checkpoint, so that
// `moldau streams accept` voids it.
const caughtUpEntry = store.EntryPrefix + "r"

// tombstoneGuard belongs to an input partition whose records become the stored rows of a table.
type tombstoneGuard struct {
	task       *Task
	retention  time.Duration    // of tombstones
	caughtUpAt moldau.Timestamp // the task has read the records that were written before this wall-clock time
	committed  moldau.Timestamp // the value of caughtUpAt in the last commit
	// loadEnd is where the table's first load ends. Up to there a task that keeps running counts as up to
	// date, or a table that takes longer than the retention could never be loaded.
	loadEnd moldau.Offset
}

// loadTombstoneRetentions is a part of the restore, because it sends requests.
func (t *Task) loadTombstoneRetentions(ctx context.Context) error {
	i := t.worker.instance
	t.tombstoneRetentions = make(map[string]time.Duration)
	for _, source := range t.sub.Sources {
		if !source.FeedsStoredTable {
			continue
		}
		for _, topic := range i.topicsOf(source) {
			description, err := i.stores.Describe(ctx, topic)
			if err != nil {
				return err
			}
			t.tombstoneRetentions[topic] = description.TombstoneRetention
		}
	}
	return nil
}

// guardTombstones gives p a guard if it needs one. committed is the offset that it has started from.
func (t *Task) guardTombstones(p *inputPartition, committed cluster.Offset) {
	retention, ok := t.tombstoneRetentions[p.queue.Topic]
	if !ok {
		return
	}
	found, _ := checkpointEntries(committed)
	caughtUpAt, hasTime := found[caughtUpEntry]
	_, hasCheckpoint := found[offsetEntry]
	loadEnd := moldau.Offset(found[initialEndEntry])
	switch {
	case p.position == 0 || (!hasTime && !hasCheckpoint): // there are no rows, or they were accepted
		caughtUpAt = t.worker.now
		loadEnd = t.bounds[p.queue.TopicPartition].HighWatermark
	case !hasTime: // earlier releases did not commit it, but the task ran when it processed its newest record
		caughtUpAt = min(t.StreamTime, t.worker.now)
	}
	g := &tombstoneGuard{task: t, retention: retention, caughtUpAt: caughtUpAt, committed: caughtUpAt}
	if g.age() <= retention {
		g.loadEnd = loadEnd
	}
	p.tombstones = g
	p.queue.notesGaps = true
}

func (g *tombstoneGuard) age() time.Duration {
	return saturate.Millis(g.task.worker.now - g.caughtUpAt)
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
		g.caughtUpAt = max(g.caughtUpAt, moldau.Timestamp(reached.at.UnixMilli()))
	}
	// Without input there are no commits, and the next start would take the task to have been stopped.
	if saturate.Millis(g.caughtUpAt-g.committed) > max(g.retention/10, time.Second) {
		g.task.commitNeeded = true
	}
}

// checkTombstones must be called after each pop from the queue, and before the position moves.
func (p *inputPartition) checkTombstones() error {
	g := p.tombstones
	if g == nil || !p.queue.takeGap() {
		return nil
	}
	if p.position < g.loadEnd || g.age() <= g.retention {
		return nil
	}
	i := g.task.worker.instance
	return public(fmt.Errorf("the table of topic %s may have missed deletions: compaction has removed unread records "+
		"of %v after offset %d, the task was last up to date %v ago, and delete.retention.ms keeps tombstones for "+
		"only %v. To get rid of deleted rows, %s. To continue although they may remain, stop all instances and "+
		"run `moldau streams accept %s`", p.queue.Topic, p.queue.TopicPartition, p.position,
		g.age().Round(time.Second), g.retention, i.replacementRemedy(p.queue.Topic), i.config.Application))
}

// replacementRemedy says how to replace the rows that derive from a topic.
func (i *Instance) replacementRemedy(topic string) string {
	tables := i.plan.InputTables
	at := slices.IndexFunc(tables, func(table InputTable) bool { return table.Topic == topic && table.CanReplace })
	if at < 0 {
		return store.ReloadTableRemedy
	}
	return fmt.Sprintf("replace store %s by giving the table a new name with streams.Materialized, and before you "+
		"start that version, run `moldau group seek %[2]s --topic %[3]s --to start` and `moldau streams accept %[2]s`",
		tables[at].Store, i.config.Application, topic)
}
