package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// copiesRequestTimeout is how long the leader of the copies may fail before that causes a warning.
const copiesRequestTimeout = 5 * time.Second

// copiesReadTimeout limits how long the read of the copies delays the first tasks.
const copiesReadTimeout = 15 * time.Second

// copiesCheck is the progress of the check for one member ID. A new assignment interrupts the check, and
// must not start the wait for a hung broker over.
type copiesCheck struct {
	member    string
	waited    time.Duration // for the copies
	isRead    bool          // or given up
	isTrimmed bool          // the topic has lost its start
	hasPassed bool
}

// checkRestoredOffsets returns an error if offsets that feed state are older than their copies; see
// offset_copies.go. Tools can set offsets only while the group has no members, so one check for each
// member ID is enough.
func (i *Instance) checkRestoredOffsets(ctx context.Context) error {
	c := &i.offsetCopies
	if !c.isUsed {
		return nil
	}
	select {
	case c.checking <- struct{}{}:
		defer func() { <-c.checking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	member := i.group.Member().ID
	check := &c.lastCheck
	if member == "" || member != check.member {
		*check = copiesCheck{member: member}
	}
	if check.hasPassed {
		return nil
	}
	if !check.isRead {
		begun := i.now()
		err := i.readOffsetCopies(ctx, check.waited)
		check.waited += i.now().Sub(begun)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			i.log("cannot read all copies of the offsets, so restored offsets may go unnoticed", err,
				"topic", c.partition.Topic)
		}
		check.isRead = true
	}
	err := i.compareOffsetsWithCopies(ctx)
	check.hasPassed = err == nil
	return err
}

// readOffsetCopies updates offsetCopies.lastRead. The copies are valid, but may be outdated, after an error.
// waited is the time that interrupted attempts have taken.
func (i *Instance) readOffsetCopies(ctx context.Context, waited time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, copiesReadTimeout-waited)
	defer cancel()
	p := i.offsetCopies.partition
	firstRequest, cancelFirst := context.WithTimeout(ctx, copiesRequestTimeout)
	defer cancelFirst()
	bounds, err := i.fetchBounds(firstRequest, []moldau.TopicPartition{p})
	if err != nil {
		return err
	}
	i.offsetCopies.lastCheck.isTrimmed = bounds[p].LogStart > 0
	at := cluster.At(p, bounds[p].LogStart)
	for at.Offset < bounds[p].LastStable {
		var batches []record.Batch
		batches, at, err = i.fetchBatches(ctx, at, false /* uncommitted */)
		if err != nil {
			return err
		}
		if err := i.offsetCopies.add(batches); err != nil {
			return err
		}
	}
	// The open transaction of a failed instance may precede committed copies.
	batches, err := i.fetchPastOpenTransactions(ctx, at, bounds[p].HighWatermark)
	if err != nil {
		return err
	}
	return i.offsetCopies.add(batches)
}

// fetchPastOpenTransactions returns the batches from a position on that were committed before the offset end.
func (i *Instance) fetchPastOpenTransactions(
	ctx context.Context, from cluster.Position, end moldau.Offset,
) ([]record.Batch, error) {
	var all []record.Batch
	for at := from; at.Offset < end; {
		batches, next, err := i.fetchBatches(ctx, at, true /* uncommitted */)
		if err != nil {
			return nil, err
		}
		all = append(all, batches...)
		at = next
	}
	var markers markerIndex
	if err := markers.add(from.Offset, all); err != nil {
		return nil, err
	}
	isSkipped := func(b record.Batch) bool { return b.IsControl() || markers.outcomeOf(b) != outcomeCommitted }
	return slices.DeleteFunc(all, isSkipped), nil
}

func (c *offsetCopies) add(batches []record.Batch) error {
	var codecs record.Codecs
	for _, b := range batches {
		for r, err := range b.Records(&codecs) {
			if err != nil {
				return err
			}
			c.lastRead.Store(string(r.Key), decodeOffsetCopy(r.Value))
		}
	}
	return nil
}

// compareOffsetsWithCopies must follow the read of the copies, because other instances may be committing.
func (i *Instance) compareOffsetsWithCopies(ctx context.Context) error {
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	topics := i.topicsFeedingState()
	feedsNoState := func(o committedOffset) bool { return topics[o.Topic] == 0 }
	copied := slices.DeleteFunc(decodeOffsets(offsets), feedsNoState)
	if slices.ContainsFunc(copied, i.offsetCopies.hasLostCopyOf) {
		i.log("copies of the offsets were deleted, so restored offsets may go unnoticed",
			errors.New("the copies are written again; keep the topic's cleanup.policy at compact"),
			"topic", i.offsetCopies.partition.Topic)
	}
	var warning error
	for _, o := range copied {
		if !i.offsetCopies.contradicts(o) {
			continue
		}
		// A transaction can complete in the topic before it does in the group. Each offset gets its
		// own request, because a busy group always has some offset that is not stable.
		var stable []cluster.Offset
		err := i.retry(ctx, func() (err error) {
			stable, err = i.cluster.Offsets(ctx, i.config.Application, []moldau.TopicPartition{o.TopicPartition})
			return err
		})
		if err != nil {
			return err
		}
		confirmed := decodeOffsets(stable)
		if !slices.ContainsFunc(confirmed, i.offsetCopies.contradicts) {
			continue
		}
		last := i.offsetCopies.find(o.TopicPartition)
		evidence := fmt.Errorf("offset %d of %v was committed last, but the group has %d", last.position.offset,
			o.TopicPartition, confirmed[0].Offset)
		if last.provesRestoreOf(confirmed[0].entries) {
			return i.restoredOffsetsError(evidence)
		}
		warning = evidence
	}
	if warning != nil {
		i.logPossibleRestore(warning)
	}
	return nil
}

// checkRestoredLanes compares the lanes of an input that has just been opened with their copy. They may
// be saved in a record that only their task reads, so checkRestoredOffsets has compared just the offset.
func (t *Task) checkRestoredLanes(in *inputPartition, checkpoint entries) error {
	i := t.worker.instance
	last := i.offsetCopies.find(in.queue.TopicPartition)
	_, hasCheckpoint := checkpoint[offsetEntry]
	isOutdated := last.generation < checkpoint[copyGenerationEntry()]
	if !hasCheckpoint || isOutdated || !in.hasMovedBackFrom(last.position) {
		return nil
	}
	evidence := fmt.Errorf("records after offset %d of %v were committed as processed, but the group lacks that",
		in.position, in.queue.TopicPartition)
	if last.provesRestoreOf(checkpoint) {
		return t.ruleOutTakeover(t.worker.ctx, i.restoredOffsetsError(evidence))
	}
	if in.position == last.position.offset { // otherwise checkRestoredOffsets has warned
		i.logPossibleRestore(evidence)
	}
	return nil
}

func (i *Instance) restoredOffsetsError(evidence error) error {
	return store.Mismatch(i.config.Application, "the state does not match the input position: older offsets "+
		"were restored, or the brokers have lost commits in a power loss or an unclean leader election, so input "+
		"would be processed twice or skipped (%v)", evidence)
}

func (i *Instance) logPossibleRestore(evidence error) {
	i.log("older offsets may have been restored, or the brokers have lost commits, so stores may count records twice",
		evidence)
}

// hasLostCopyOf reports whether o has had a copy that retention or a tool has deleted.
func (c *offsetCopies) hasLostCopyOf(o committedOffset) bool {
	_, wasCopied := o.entries[copyGenerationEntry()]
	return c.lastCheck.isTrimmed && wasCopied && c.find(o.TopicPartition).generation == 0
}

// contradicts reports whether o was committed by a task or accepted, and its copy is of a later commit.
func (c *offsetCopies) contradicts(o committedOffset) bool {
	last := c.find(o.TopicPartition)
	if o.entries.get(offsetEntry) != moldau.Timestamp(o.Offset) { // it is accepted, or checkOffsets handles it
		acceptedAt := o.entries.acceptedAt()
		return acceptedAt != 0 && last.isAheadOf(acceptedAt, o.Offset)
	}
	generation, hasGeneration := o.entries[copyGenerationEntry()]
	if !hasGeneration {
		return last.position.offset > o.Offset
	}
	return last.isAheadOf(generation, o.Offset)
}

// provesRestoreOf reports whether nothing but a restore explains that c is ahead of a checkpoint.
func (c offsetCopy) provesRestoreOf(checkpoint entries) bool {
	// Without transactions, brokers or a mirror may have kept the copy and lost the commit. To process
	// its input again is then what at-least-once means.
	if !c.isTransactional {
		return false
	}
	if _, hasGeneration := checkpoint[copyGenerationEntry()]; hasGeneration {
		return true
	}
	// A later generation may also result from a slow clock on the machine that has accepted the offset.
	if acceptedAt := checkpoint.acceptedAt(); acceptedAt != 0 {
		return c.generation == acceptedAt
	}
	isSameTopic := c.topicID != 0 && c.topicID == checkpoint[topicIDEntry]
	// An earlier version writes no copies, so it may have continued from offsets that were accepted or
	// reset after the copy. It has then taken initialEnd anew, from a partition that reached to the copy.
	isSameInitialEnd := checkpoint.get(initialEndEntry) == moldau.Timestamp(c.initialEnd)
	return isSameTopic && isSameInitialEnd && c.position.offset > c.initialEnd
}
