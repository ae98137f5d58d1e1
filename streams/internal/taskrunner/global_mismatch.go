package taskrunner

import (
	"context"
	"errors"
	"fmt"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// globalMismatchError stops an instance whose global table has rows that its topic no longer has,
// or has missed records. As in Kafka Streams, a later start rebuilds the table. Tasks would
// otherwise join with outdated or missing rows while it is read again.
type globalMismatchError struct {
	application string
	at          cluster.Position
	reason      string
	isRecreated bool
	// mayMissTombstones is set if the topic is intact, so that it can be loaded again at once.
	mayMissTombstones bool
}

func (e *globalMismatchError) Error() string {
	remedy := "Start the application again once the topic has its records"
	if e.mayMissTombstones {
		remedy = "Start the application again, which loads the table again"
	}
	if e.isRecreated {
		remedy = fmt.Sprintf("Run `moldau streams accept %s --global-tables` once the topic has its records, and "+
			"start again", humanize.ShellWord(e.application))
	}
	return fmt.Sprintf("the global table of topic %s no longer matches it: partition %d cannot continue at offset %d, "+
		"because %s. %s", e.at.Topic, e.at.Partition, e.at.Offset, e.reason, remedy)
}

// Permanent tells cluster.IsRetriable that another fetch does not help.
func (e *globalMismatchError) Permanent() {}

// handleInvalidPosition handles a response which says that a partition cannot be read at the
// table's position. It returns a *globalMismatchError unless the rows are still valid.
func (g *globals) handleInvalidPosition(
	ctx context.Context, t *GlobalTable, f *cluster.Fetched, isRecreated bool,
) error {
	i := g.instance
	from := t.rows.Position(f.Partition)
	to, reason, err := i.fetcher.resetPosition(ctx, from, f, isRecreated)
	if errors.Is(err, errDeposedLeader) { // the error is retriable
		if wait := getOrCreate(&t.waits, f.Partition); wait.awaitedEpoch != from.Epoch {
			wait.awaitedEpoch = from.Epoch
			i.log("waiting for the current leader", err, "partition", f.TopicPartition)
		}
		return errors.Join(err, i.findLeaders(ctx, []cluster.Position{from}))
	}
	if err != nil {
		return err
	}
	isOnlyOutOfRange := !isRecreated && f.Diverged == nil
	switch {
	case isOnlyOutOfRange && from.Offset == 0: // no row is from this partition
		t.rows.SetOffset(f.Partition, to.Offset)
		return nil
	case isOnlyOutOfRange && to.Offset == from.Offset && from.Epoch != ident.NoEpoch:
		// The current leader has the offset. The next fetch shows whether its log has diverged.
		return nil
	}
	return g.endUpdates(ctx, t, &globalMismatchError{at: from, reason: reason, isRecreated: isRecreated})
}

// endUpdates makes the table unreadable, and has the next start clear it. It returns the mismatch.
func (g *globals) endUpdates(ctx context.Context, t *GlobalTable, mismatch *globalMismatchError) error {
	g.instance.queries.SetUnreadable(storeID{Name: t.spec.Name})
	mismatch.application = g.instance.config.Application
	t.mismatch = mismatch
	return errors.Join(mismatch, t.rows.Invalidate(ctx))
}

// globalTopicEntry names the checkpoint entry that has a hash of the ID of a global table's topic.
func globalTopicEntry(topic string) string {
	return fmt.Sprintf("%s%08x", offsetmeta.GlobalTopicPrefix, offsetmeta.HashTopicName(topic))
}

// addGlobalTopicEntries makes the task commit which topics the global tables were loaded from.
func (t *Task) addGlobalTopicEntries() {
	for _, g := range t.worker.instance.globals.tables {
		name := globalTopicEntry(g.topic)
		if t.budget.reserveOptional(name) {
			*t.metadataEntry(name) = hashTopicID(g.topicID)
		}
	}
}

// checkTopicID returns an error if the table's topic was recreated after a task's last commit. Only an
// operator knows when such a topic is complete again, and says so with `moldau streams accept`, which
// clears the entries. The local state cannot serve for this check, because a restart may lose it.
func (g *globals) checkTopicID(ctx context.Context, t *GlobalTable) error {
	i := g.instance
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	current := hashTopicID(t.topicID)
	for _, o := range offsets {
		found, _ := checkpointEntries(o)
		committed := found[globalTopicEntry(t.topic)]
		isRecreated := committed != 0 && current != 0 && committed != current
		if isRecreated {
			return fmt.Errorf("the topic was deleted and recreated after the offset of %v was committed, so joins "+
				"may miss rows. Once the topic has its records, stop all instances and run "+
				"`moldau streams accept %s --global-tables`", o.TopicPartition,
				humanize.ShellWord(i.config.Application))
		}
	}
	return nil
}
