package quorum

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ErrNoSpace indicates that a command was rejected because the metadata log's volume is full.
var ErrNoSpace = errors.New("no disk space for the metadata log; writes resume automatically once space is freed")

// errStopping indicates that Run's context ended while it was waiting for disk space.
var errStopping = errors.New("the metadata quorum is stopping")

// noSpaceBackoff is the delay before retrying a write that failed on a full disk.
const noSpaceBackoff = 100 * time.Millisecond

// retryOnNoSpace retries write while it fails on a full disk or with another transient log error. A
// Ready cannot be abandoned, so the Run loop blocks and rejects commands in the meantime. Any other
// error is returned and stops the replica.
func (q *Quorum) retryOnNoSpace(write func() error) error {
	stalled := false
	for {
		err := write()
		if !commitlog.IsTransient(err) && (!env.NoSpace(err) || errors.Is(err, commitlog.ErrPoisoned)) {
			if stalled && err == nil {
				q.o.Logger.Info("disk space is available for the metadata log; accepting metadata changes again")
			}
			return err
		}
		if !stalled {
			q.o.Logger.Error("no disk space for the metadata log; rejecting metadata changes until space is freed", "directory", q.o.Dir, "error", err)
			stalled = true
		}
		if !q.awaitSpace(err) {
			return errStopping
		}
	}
}

// awaitSpace rejects commands for one backoff period. It returns false if Run must stop.
func (q *Quorum) awaitSpace(cause error) bool {
	// Entries already proposed may still be appended and committed, so their outcome is unknown.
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

// failPending completes all pending proposals with an error.
func (q *Quorum) failPending(cause error) {
	for _, p := range q.pending {
		p.done(entryOffset(p.index), fmt.Errorf("offset %d: %w", entryOffset(p.index), cause))
	}
	q.pending, q.pendingBytes = nil, 0
}
