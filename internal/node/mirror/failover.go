package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A failover makes a mirror's topics writable without their source cluster. The topics go from the
// state mirroring through promoting to promoted. A consistent failover truncates them to the
// mirror's snapshot, a set of offsets at which no transaction is copied only in part. An
// inconsistent one keeps all copied records. "Copies" are the leaders' reports on the local
// partitions.

// failover makes topics writable, or completes an earlier attempt. It never contacts the source.
func (t *task) failover(ctx context.Context, command mirrorctl.Command) error {
	topics, err := t.selectTopics(command.Topics, staterecord.Mirroring, staterecord.Promoting)
	if err != nil || len(topics) == 0 {
		return err
	}
	hasBegun := func(topic *metadata.Topic) bool { return topic.Mirror.Failover }
	starting := slices.DeleteFunc(slices.Clone(topics), hasBegun)
	if len(starting) > 0 {
		if err := t.beginFailover(ctx, command, starting); err != nil {
			return err
		}
	}
	// All topics of a consistent failover become writable together. With --allow-inconsistent, only the
	// named ones do.
	var names []string
	if command.Inconsistent {
		names = command.Topics
	}
	finishing, err := t.selectTopics(names, staterecord.Promoting)
	if err != nil {
		return err
	}
	// A planned promotion, which first copies everything from the source, also passes through the
	// state promoting. Its topics are left alone.
	isOrdinaryPromotion := func(topic *metadata.Topic) bool { return !topic.Mirror.Failover }
	return t.finishFailover(ctx, slices.DeleteFunc(finishing, isOrdinaryPromotion), command.Inconsistent)
}

// beginFailover makes the topics stop copying. If the mirror has a snapshot, they return to it, unless the
// command asks to keep all records.
func (t *task) beginFailover(ctx context.Context, command mirrorctl.Command, topics []*metadata.Topic) error {
	snapshot := t.opt.Image().MirrorSnapshot(t.mirror.Name)
	copies, err := t.awaitCopies(ctx, settleTimeout, func(copies mirrortask.Copies) (obstacles []string) {
		for _, tp := range partitionsOf(topics) {
			if _, ok := copies[tp]; !ok {
				obstacles = append(obstacles, fmt.Sprintf(
					"%s has no leader here: repair that, or name the other topics and add --allow-inconsistent", tp))
			}
		}
		return obstacles
	})
	if err != nil {
		return err
	}
	im := t.opt.Image()
	if im.MirrorSnapshot(t.mirror.Name) != snapshot { // copies may predate the new snapshot, so start over
		return t.beginFailover(ctx, command, topics)
	}
	positions := failover.Positions(copies)
	// Check says why a return to the snapshot would not be consistent, for example because a topic
	// is left out or was deleted since.
	err = failover.Check(im, t.mirror.Name, namesOf(topics), positions)
	joining, hasJoining := errors.AsType[*failover.JoiningError](err)
	switch {
	case command.Inconsistent, errors.Is(err, failover.ErrNoSnapshot) && !t.expectsSnapshots(im):
		return t.beginInconsistentFailover(ctx, topics, copies)
	case hasJoining:
		return invalidf("the failover cannot be consistent: %v; to keep all records there, and to return the "+
			"other topics to the snapshot, run: %s && %s",
			err, t.failoverCommand(joining.Topics, "--allow-inconsistent"), t.failoverCommand(nil))
	case err != nil:
		return invalidf("the failover cannot be consistent: %v; to keep all copied records instead, run: %s",
			err, t.failoverCommand(command.Topics, "--allow-inconsistent"))
	case !command.AllowStale && failover.LosesMuch(snapshot, positions, t.opt.Env.ClusterClock().Now()):
		takenAt := time.UnixMilli(snapshot.TakenMs).UTC().Format(time.RFC3339)
		later := humanize.Plural(failover.LaterRecords(im, t.mirror.Name, positions), "record")
		return invalidf("the last snapshot is from %s, and the mirror has copied %s since; "+
			"--allow-inconsistent keeps those records, and this removes them: %s",
			takenAt, later, t.failoverCommand(nil, "--allow-stale"))
	}
	err = t.change(ctx, wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: snapshot.Number})
	if err != nil && t.opt.Image().MirrorSnapshot(t.mirror.Name) != snapshot && ctx.Err() == nil {
		return t.beginFailover(ctx, command, topics) // a newer snapshot was committed meanwhile
	}
	return err
}

// failoverCommand returns the command line for a failover of topics, or of all.
func (t *task) failoverCommand(topics []string, flags ...string) string {
	words := slices.Concat([]string{"moldau mirror failover", humanize.ShellWord(t.mirror.Name)}, topics, flags)
	return strings.Join(words, " ") + " --yes"
}

// beginInconsistentFailover saves where the copied records end, and then starts the failover.
// Afterwards the log ends no longer show that, because the leaders append abort markers.
func (t *task) beginInconsistentFailover(
	ctx context.Context, topics []*metadata.Topic, copies mirrortask.Copies,
) error {
	if err := t.saveFinalEnds(ctx, topics, copies); err != nil {
		return err
	}
	return t.change(ctx, wire.MirrorChange{
		Op:       wire.SetMirrorState,
		Topics:   namesOf(topics),
		State:    staterecord.Promoting,
		Failover: true,
	})
}

// finishFailover waits until the leaders have aborted the open transactions, and makes the topics
// writable. With acceptsDamage, it also does so if a group cannot get the offsets of the snapshot.
// The failover is then recorded as damaged, which means not consistent.
func (t *task) finishFailover(ctx context.Context, topics []*metadata.Topic, acceptsDamage bool) error {
	if len(topics) == 0 {
		return nil
	}
	copies, err := t.awaitCopies(ctx, settleTimeout, func(copies mirrortask.Copies) (obstacles []string) {
		for _, tp := range partitionsOf(topics) {
			if !copies[tp].Settled { // it has uncommitted records or an open transaction
				obstacles = append(obstacles, fmt.Sprintf("the failover waits for the replicas of %s", tp))
			}
		}
		return obstacles
	})
	if err == nil {
		err = t.restoreSnapshot(ctx, topics, copies, acceptsDamage)
	}
	if err != nil {
		return errors.Join(err, errFailoverPending)
	}
	if err := t.setState(ctx, topics, staterecord.Promoted); err != nil {
		return err
	}
	t.logger.Warn("failed over topics", "topics", len(topics))
	return nil
}

var errFailoverPending = errors.New("the failover has begun, and ends by itself once that is resolved; " +
	"to end it now, repeat it with --allow-inconsistent and the topics whose replicas work")

// restoreSnapshot checks the truncated logs of a consistent failover, and gives the groups the offsets of
// its snapshot. It does nothing in an inconsistent failover.
func (t *task) restoreSnapshot(
	ctx context.Context, topics []*metadata.Topic, copies mirrortask.Copies, acceptsDamage bool,
) error {
	truncated := slices.DeleteFunc(slices.Clone(topics), func(topic *metadata.Topic) bool {
		return !topic.Mirror.FailedOverToSnapshot()
	})
	if len(truncated) == 0 {
		return nil
	}
	ends := mirrortask.Ends{}
	for _, tp := range partitionsOf(truncated) {
		ends[tp] = copies[tp].CopiedEnd
	}
	if err := t.saveFinalEnds(ctx, truncated, copies); err != nil {
		return err
	}
	im := t.opt.Image()
	finishing := namesOf(truncated)
	isLeftOut := func(topic *metadata.Topic) bool {
		return topic.Mirror.FailedOverToSnapshot() && !slices.Contains(finishing, topic.Name)
	}
	included := namesOf(slices.DeleteFunc(slices.Collect(im.MirrorTopics(t.mirror.Name)), isLeftOut))
	if damage := failover.Check(im, t.mirror.Name, included, failover.Positions(copies)); damage != nil {
		if err := t.reportDamage(ctx, damage); err != nil {
			return err
		}
	}
	groups := t.snapshotGroups(im)
	// exactCopy overwrites the groups' local progress, because those records may have been removed.
	// The offsets of all other local groups are lowered to the new log ends.
	err := errors.Join(t.copyOffsets(ctx, groups, ends, exactCopy), t.rewindLocalGroups(ctx, groups, ends))
	if err == nil {
		_, err = t.copyQueueStates(ctx, groups, ends, copies)
	}
	t.noteQueues(groups) // the task may have started too recently to know them
	if err != nil && acceptsDamage {
		return t.reportDamage(ctx, err)
	}
	return err
}

// snapshotGroups returns the groups of the snapshot. Those that were first copied after it have no
// positions. They are not marked as queues (share groups) either; copyOffsets sees that from the
// local group.
func (t *task) snapshotGroups(im *metadata.Image) map[string]mirrortask.Group {
	groups := map[string]mirrortask.Group{}
	for _, name := range t.state.groups() {
		groups[name] = mirrortask.Group{}
	}
	for g := range im.GroupSnapshots(t.mirror.Name) {
		groups[g.Group] = mirrortask.GroupOf(g)
	}
	return groups
}

// reportDamage notes in the metadata why the failover is not consistent.
func (t *task) reportDamage(ctx context.Context, damage error) error {
	reason := messages(damage)[0] // of the joined errors, which may be one per group
	t.logger.Error("the failover is not consistent", "reason", reason)
	return t.change(ctx, wire.MirrorChange{Op: wire.ReportSnapshotDamage, Reason: reason})
}
