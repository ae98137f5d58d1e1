package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/must"
)

// Run drives the replica until ctx ends, when it returns nil, or until storage fails, after which
// the log must not be used. A full disk is not a failure; see retryOnNoSpace. Run must be called
// only once, and completes all commands before it returns.
//
// Each iteration steps the inbound messages and then proposes the queued commands, processing
// Raft's Ready (write, sync, send, apply) after each phase. Commands proposed in one iteration
// share one sync. A sole voter does not tick once it leads.
func (q *Quorum) Run(ctx context.Context) (err error) {
	q.stopping = ctx.Done()
	defer q.stop()
	defer func() {
		if errors.Is(err, errStopping) {
			err = nil
		}
	}()
	if q.isSoleVoter() { // no need to wait for an election timeout
		if err := q.campaign(); err != nil {
			return fmt.Errorf("quorum: %w", err)
		}
	}
	var timer env.Timer
	var tick <-chan time.Time
	defer func() {
		if timer != nil {
			timer.Stop()
		}
	}()
	for {
		if err := q.runOnce(); err != nil {
			return fmt.Errorf("quorum: %w", err)
		}
		if ctx.Err() != nil {
			return nil
		}
		if q.canPropose() {
			continue
		}
		switch idle := q.isSoleVoter() && q.leading; {
		case idle && timer != nil:
			timer.Stop()
			timer, tick = nil, nil
		case !idle && timer == nil:
			timer = q.o.Env.Clock.NewTimer(q.tick)
			tick = timer.C()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-q.inbox.wake:
		case <-tick:
			if err := q.tickNode(); err != nil {
				return fmt.Errorf("quorum: %w", err)
			}
			timer.Reset(q.tick)
		case w := <-q.snapshotDone:
			if err := q.finishSnapshot(w); err != nil {
				return fmt.Errorf("quorum: %w", err)
			}
		}
	}
}

// stop fails all outstanding proposals and waits for a snapshot in progress.
func (q *Quorum) stop() {
	q.stepDown()
	if q.snapshotting {
		if err := q.finishSnapshot(<-q.snapshotDone); err != nil {
			q.o.Logger.Error("the last metadata snapshot failed", "error", err)
		}
	}
	for _, p := range q.inbox.close() {
		p.done(0, ErrStopped)
	}
	q.publishStatus()
}

func (q *Quorum) campaign() (err error) {
	defer q.storage.recoverError(&err)
	return q.node.Campaign()
}

func (q *Quorum) tickNode() (err error) {
	defer q.storage.recoverError(&err)
	q.node.Tick()
	return nil
}

// canPropose reports whether there are queued proposals and room to propose them.
func (q *Quorum) canPropose() bool {
	return !q.atPendingLimit() && q.inbox.numProposals() > 0
}

func (q *Quorum) runOnce() (err error) {
	defer q.storage.recoverError(&err)
	for _, l := range q.inbox.takeMessages() {
		q.step(l)
	}
	if err := q.processReady(); err != nil {
		return err
	}
	if q.processProposals(); q.node.HasReady() {
		if err := q.processReady(); err != nil {
			return err
		}
	}
	q.maybeSnapshot()
	q.publishStatus()
	return nil
}

// processReady handles Ready batches until Raft has none left.
func (q *Quorum) processReady() error {
	for q.node.HasReady() {
		rd := q.node.Ready()
		if err := q.handleReady(rd); err != nil {
			return err
		}
		q.node.Advance(rd)
	}
	q.maybeStepDown()
	return nil
}

// handleReady persists a Ready before sending its messages or applying its entries, as Raft's
// safety requires.
func (q *Quorum) handleReady(rd raft.Ready) error {
	if err := q.persist(rd); err != nil {
		return err
	}
	q.send(rd.Messages)
	q.maybeStepDown()
	for _, e := range rd.CommittedEntries {
		if err := q.apply(e); err != nil {
			return err
		}
	}
	q.completeApplied()
	return nil
}

// persist writes and syncs the snapshot, hard state and entries of rd.
//
// A sole voter that sends no messages skips the hard state, which saves two of the three syncs of
// an election. Its term and vote can be recovered from the term's first entry, which is synced
// before the leader acts. If a crash loses that entry, the term was never observed.
func (q *Quorum) persist(rd raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := q.applySnapshot(rd.Snapshot); err != nil {
			return err
		}
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		q.state.term, q.state.vote = rd.GetTerm(), rd.GetVote()
	}
	if !q.isSoleVoter() || len(rd.Messages) > 0 {
		if err := q.saveState(); err != nil {
			return err
		}
	}
	if err := q.storage.append(rd.Entries); err != nil {
		return err
	}
	if len(rd.Entries) > 0 || len(rd.Messages) > 0 {
		return q.storage.flush()
	}
	return nil
}

func (q *Quorum) saveState() error {
	if q.state.equal(q.saved) {
		return nil
	}
	if err := q.retryOnNoSpace(func() error { return writeState(q.o, q.state) }); err != nil {
		return err
	}
	q.saved = q.state
	return nil
}

// apply applies one committed entry to the state machine.
func (q *Quorum) apply(e *pb.Entry) error {
	at := entryOffset(e.GetIndex())
	must.True(e.GetIndex() == q.applied.index+1, "entry %d applied after %d", e.GetIndex(), q.applied.index)
	entry := Entry{Offset: at, Epoch: moldau.LeaderEpoch(e.GetTerm())}
	if e.GetType() == pb.EntryNormal {
		entry.Data = e.GetData()
	}
	if err := q.o.Machine.Apply(entry); err != nil {
		return fmt.Errorf("apply the metadata at offset %d: %w", at, err)
	}
	q.applied = entryID{e.GetIndex(), e.GetTerm()}
	q.appliedBytes += int64(len(e.GetData())) + entryOverhead
	if e.GetType() == pb.EntryConfChange {
		if err := q.applyConfChange(e); err != nil {
			return err
		}
	}
	if !q.leading && e.GetType() == pb.EntryNormal && len(e.GetData()) == 0 {
		q.maybeBecomeLeader(e.GetTerm())
	}
	return nil
}

// maybeBecomeLeader starts accepting commands if this replica is the Raft leader in term. It is
// called after applying a leader's initial empty entry, when all entries of earlier terms have been
// applied.
func (q *Quorum) maybeBecomeLeader(term uint64) {
	st := q.node.BasicStatus()
	if st.RaftState != raft.StateLeader || st.GetTerm() != term {
		return
	}
	q.leading, q.epoch, q.nextIndex = true, term, q.storage.last()+1
	q.o.Logger.Debug("became leader of the metadata quorum", "epoch", term, "end", q.storage.last())
	q.publishStatus()
	q.o.Machine.BecomeLeader(moldau.LeaderEpoch(term))
}

// maybeStepDown steps down if Raft has left the term in which this replica was leader.
func (q *Quorum) maybeStepDown() {
	if !q.leading {
		return
	}
	if st := q.node.BasicStatus(); st.RaftState != raft.StateLeader || st.GetTerm() != q.epoch {
		q.o.Logger.Info("lost leadership of the metadata quorum", "epoch", q.epoch)
		q.stepDown()
	}
}

// stepDown gives up leadership. Pending proposals fail with ErrUnknownOutcome, because the next
// leader may still commit them.
func (q *Quorum) stepDown() {
	if !q.leading {
		return
	}
	q.leading = false
	q.o.Machine.BecomeFollower()
	q.failPending(fmt.Errorf("%w: leadership in epoch %d was lost before the entry committed", ErrUnknownOutcome, q.epoch))
}

// applyConfChange persists and applies a committed voter change. During log replay it skips changes
// that quorum-state already reflects.
func (q *Quorum) applyConfChange(e *pb.Entry) error {
	at := entryOffset(e.GetIndex())
	var change pb.ConfChange
	if err := proto.Unmarshal(e.GetData(), &change); err != nil {
		return fmt.Errorf("decode voter change at offset %d: %w", at, err)
	}
	voters, rest, err := readVoters(change.GetContext())
	if err != nil || len(rest) > 0 || len(voters) == 0 {
		return errors.Join(fmt.Errorf("voter change at offset %d has no valid voter set", at), err)
	}
	if e.GetIndex() <= q.state.index {
		return nil
	}
	before := q.state.voters
	q.state.index, q.state.voters = e.GetIndex(), voters
	if err := q.saveState(); err != nil {
		return err
	}
	// On an existing replica the sets differ by one voter. A new replica starts with none and
	// applies several changes. Additions come first because Raft rejects an empty configuration.
	q.applyVoterDiff(pb.ConfChangeAddNode, voters, before)
	q.applyVoterDiff(pb.ConfChangeRemoveNode, before, voters)
	q.o.Logger.Info("metadata quorum voters changed", "offset", at, "voters", len(voters), "before", len(before))
	return nil
}

// applyVoterDiff applies a ConfChange for each voter that is in voters but not in except.
func (q *Quorum) applyVoterDiff(changeType pb.ConfChangeType, voters, except []Voter) {
	for _, v := range voters {
		if !slices.ContainsFunc(except, func(w Voter) bool { return w.Directory == v.Directory }) {
			id := raftID(v.Directory)
			q.node.ApplyConfChange(&pb.ConfChange{Type: &changeType, NodeId: &id})
		}
	}
}
