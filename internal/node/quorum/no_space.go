package quorum

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ErrNoSpace is the outcome of a command that was not decided since the volume of the metadata log is full.
var ErrNoSpace = errors.New("the metadata log has no space: make room on its volume, and it goes on by itself")

// errStopping: Run is to end while it waits for space.
var errStopping = errors.New("the metadata quorum ends")

// noSpaceBackoff is how long the loop waits before it tries again what found no space.
const noSpaceBackoff = 100 * time.Millisecond

// retryOnNoSpace runs a change of the disk until it does not fail for a lack of space. What Raft has asked for cannot be taken back, so
// the loop stands still meanwhile, and commands are refused. Any other error is returned: it ends the replica.
func (q *Quorum) retryOnNoSpace(write func() error) error {
	stalled := false
	for {
		err := write()
		if !commitlog.IsTransient(err) && (!env.NoSpace(err) || errors.Is(err, commitlog.ErrPoisoned)) {
			if stalled && err == nil {
				q.o.Logger.Info("the metadata log has space again: the cluster can be changed")
			}
			return err
		}
		if !stalled {
			q.o.Logger.Error("no space for the metadata log: changes of the cluster are refused until there is room", "directory", q.o.Dir, "error", err)
			stalled = true
		}
		if !q.awaitSpace(err) {
			return errStopping
		}
	}
}

// awaitSpace refuses commands for a while. It returns false where Run is to end.
func (q *Quorum) awaitSpace(cause error) bool {
	// The entries of those that were decided are appended once there is room, and then they are committed.
	q.failPending(fmt.Errorf("%w: %w: %w", ErrUnknownOutcome, ErrNoSpace, cause))
	timer := q.o.Env.Clock.NewTimer(noSpaceBackoff)
	defer timer.Stop()
	for {
		for _, p := range q.inbox.takeProposals() {
			p.done(0, ErrNoSpace)
		}
		select {
		case <-q.stopping:
			return false
		case <-timer.C():
			return true
		case <-q.inbox.wake:
		}
	}
}

// failPending answers those that wait for an entry to be committed.
func (q *Quorum) failPending(cause error) {
	for _, p := range q.pending {
		p.done(entryOffset(p.index), fmt.Errorf("offset %d: %w", entryOffset(p.index), cause))
	}
	q.pending, q.pendingBytes = nil, 0
}
