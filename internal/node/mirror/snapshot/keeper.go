package snapshot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster, the source. Its snapshot is a set of offsets at which
// no transaction is copied only in part. A failover can truncate the topics to it.

const (
	// interval is the time from one snapshot to the next, if the mirror keeps up.
	interval = 10 * time.Second
	// overdueAfter is the time without a new snapshot after which a failure is more than a delay.
	overdueAfter = 2 * interval
	// refusedInterval is the time until a source that gives no snapshots is asked again.
	refusedInterval = time.Minute
	// The delay after a failure, or between two looks at the copy, doubles from delayMin to its limit.
	delayMin     = 50 * time.Millisecond
	pollDelayMax = time.Second
	// callTimeout limits a request to either cluster.
	callTimeout = 2 * requestTimeout
)

// KeeperOptions holds the dependencies of a Keeper.
type KeeperOptions struct {
	Env    env.Env
	Logger *slog.Logger
	Mirror string
	Image  func() *metadata.Image
	// Source sends a request to one broker of the source, whichever.
	Source func(context.Context, kmsg.Request) (kmsg.Response, error)
	// Queues reads the start offsets and delivery states of the mirror's share groups in the source.
	Queues func(context.Context) ([]staterecord.GroupSnapshot, error)
	// Positions asks the leaders of the mirror's partitions. It omits those that do not respond.
	Positions func(context.Context) failover.Positions
	// Change has the controller commit a change, and waits until Image has it.
	Change func(context.Context, wire.MirrorChange) error
}

// Keeper requests snapshots of a mirror's source, and commits each once the mirror has copied it.
type Keeper struct {
	opt     KeeperOptions
	problem atomic.Pointer[error]
	// isSupported is set if the source's last response has come from a cluster that takes snapshots.
	isSupported atomic.Bool
}

// NewKeeper returns a Keeper, which is idle until Run.
func NewKeeper(opt KeeperOptions) *Keeper { return &Keeper{opt: opt} }

// Problem returns why there is no newer snapshot, or nil. It may be called from any goroutine.
func (k *Keeper) Problem() error {
	if err := k.problem.Load(); err != nil {
		return *err
	}
	return nil
}

// MissingFor returns for how long the mirror has waited for its first snapshot. It is 0 unless the source
// takes snapshots, which Apache Kafka does not. It may be called from any goroutine.
func (k *Keeper) MissingFor() time.Duration {
	if !k.isSupported.Load() {
		return 0
	}
	return failover.MissingFor(k.opt.Image(), k.opt.Mirror, k.opt.Env.ClusterClock().Now())
}

// HasStopped reports whether the last attempt has failed and a snapshot is overdue. The first copy of a
// large source takes long, so waiting for it does not count. It may be called from any goroutine.
func (k *Keeper) HasStopped() bool {
	problem := k.Problem()
	if problem == nil {
		return false
	}
	im := k.opt.Image()
	age, isInUse := failover.Age(im, k.opt.Mirror, k.opt.Env.ClusterClock().Now())
	isFirst := !isInUse || im.MirrorSnapshot(k.opt.Mirror).Provisional
	if errors.Is(problem, failover.ErrBehind) { // as after a burst of writes or a restart
		return !isFirst && age >= failover.StaleAfter
	}
	return max(age, k.MissingFor()) >= overdueAfter
}

// Warnings reports a first snapshot that is overdue. Server.Warnings reports the later ones, which needs no
// knowledge of the source.
func (k *Keeper) Warnings() []string {
	if k.MissingFor() < failover.StaleAfter {
		return nil
	}
	return []string{"there is no snapshot of the source yet, so a failover may split transactions; " +
		"moldau mirror status " + humanize.ShellWord(k.opt.Mirror) + " gives the cause"}
}

// Run commits snapshots until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	clock := k.opt.Env.Clock
	for backoff := delayMin; ; backoff = min(2*backoff, interval) {
		began := clock.Now()
		err := k.commitNext(ctx)
		k.problem.Store(&err)
		wait := backoff
		switch last := k.opt.Image().MirrorSnapshot(k.opt.Mirror); {
		case errors.Is(err, ErrUnsupported), errors.Is(err, ErrNotAuthorized), errors.Is(err, ErrOlderSource):
			wait = refusedInterval
		case errors.Is(err, failover.ErrTooManyOffsets): // each attempt pauses the source's transactions
			wait = refusedInterval
		case err != nil:
			k.opt.Logger.Debug("no snapshot of the mirror's source", "mirror", k.opt.Mirror, "error", err)
		// A topic's first snapshot is provisional: it only holds back compaction for the next one,
		// and no failover may use it. The next one therefore does not wait for the interval.
		case last == nil || last.Provisional || k.hasNewlyLimitedTopic():
			wait = delayMin
		default:
			wait = interval - clock.Now().Sub(began)
			backoff = delayMin
		}
		if env.Sleep(ctx, clock, max(wait, 0)) != nil {
			return
		}
	}
}

// hasNewlyLimitedTopic reports whether a joining topic has got its first snapshot. One that the source
// has deleted has none.
func (k *Keeper) hasNewlyLimitedTopic() bool {
	im := k.opt.Image()
	return slices.ContainsFunc(failover.JoiningTopics(im, k.opt.Mirror), func(name string) bool {
		return im.Topic(name).Mirror.Snapshot != nil
	})
}

func (k *Keeper) commitNext(ctx context.Context) error {
	im := k.opt.Image()
	m := im.Mirror(k.opt.Mirror)
	if m == nil || !isCopying(im, m.Name) || im.HasFailedOverToSnapshot(m.Name) {
		return errors.New("no topic was being copied at the last attempt")
	}
	candidate, err := k.requestSnapshot(ctx, im, m)
	if err != nil {
		return err
	}
	if err := k.awaitCopy(ctx, m, candidate); err != nil {
		return err
	}
	if err := k.confirm(ctx, m, candidate); err != nil {
		return err
	}
	ctx, cancel := env.WithTimeout(ctx, k.opt.Env.Clock, callTimeout)
	defer cancel()
	return k.opt.Change(ctx, candidate.Change)
}

// errUnconfirmed means that the source has not said whether a snapshot is still valid.
var errUnconfirmed = errors.New("the source has not confirmed the snapshot")

// confirm returns nil if the source's partitions still have the leaders of the snapshot.
func (k *Keeper) confirm(ctx context.Context, m *staterecord.Mirror, c *failover.Candidate) error {
	ctx, cancel := env.WithTimeout(ctx, k.opt.Env.Clock, callTimeout)
	defer cancel()
	resp, err := adminop.DescribeSource.Call(ctx, k.opt.Source, mirrorctl.Selection{Topics: m.Topics})
	if err != nil {
		return fmt.Errorf("%w: %w", errUnconfirmed, sourceError(err))
	}
	return c.Confirm(resp.Epochs)
}

func isCopying(im *metadata.Image, mirror string) bool {
	for t := range im.MirrorTopics(mirror) {
		if t.Mirror.Copies() {
			return true
		}
	}
	return false
}

func (k *Keeper) requestSnapshot(
	ctx context.Context, im *metadata.Image, m *staterecord.Mirror,
) (*failover.Candidate, error) {
	ctx, cancel := env.WithTimeout(ctx, k.opt.Env.Clock, callTimeout)
	defer cancel()
	// Queues take no part in transactions. Their states must only be older than the snapshot,
	// so that no unfinished record is skipped.
	queues, err := k.opt.Queues(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the queues of the source: %w", err)
	}
	// A later comparison with these shows whether each partition has fetched from the source since
	// the snapshot, and whether it has met records that the source had compacted away.
	before := k.opt.Positions(ctx)
	takenAt := k.opt.Env.ClusterClock().Now()
	selected := mirrorctl.Selection{Topics: m.Topics, Groups: m.Groups}
	resp, err := adminop.TakeSnapshot.Call(ctx, k.opt.Source, selected)
	switch {
	case errors.Is(err, adminop.ErrUnsupported):
		k.isSupported.Store(false)
	case err == nil, errors.As(err, new(*adminop.Error)): // a refusal also shows that the source knows it
		k.isSupported.Store(true)
	}
	if err != nil {
		return nil, sourceError(err)
	}
	if len(resp.Compressed) == 0 {
		return nil, ErrOlderSource
	}
	var taken failover.Snapshot
	if err := mirrorctl.Decompress(resp.Compressed, &taken); err != nil {
		return nil, fmt.Errorf("malformed snapshot: %w", err)
	}
	taken.Groups = append(taken.Groups, queues...)
	return failover.NewCandidate(im, m.Name, before, takenAt, &taken)
}

// awaitCopy waits as long as the mirror is behind. A newer snapshot would only be further away.
func (k *Keeper) awaitCopy(ctx context.Context, m *staterecord.Mirror, c *failover.Candidate) error {
	confirmedAt := k.opt.Env.Clock.Now()
	for delay := delayMin; ; delay = min(2*delay, pollDelayMax) {
		if err := env.Sleep(ctx, k.opt.Env.Clock, delay); err != nil {
			return err
		}
		pollCtx, cancel := env.WithTimeout(ctx, k.opt.Env.Clock, callTimeout)
		err := c.Reached(k.opt.Positions(pollCtx))
		cancel()
		if !errors.Is(err, failover.ErrBehind) {
			return err
		}
		if delay == pollDelayMax {
			k.problem.Store(&err)
		}
		// A source that has lost records of the snapshot may never reach its end again.
		if now := k.opt.Env.Clock.Now(); now.Sub(confirmedAt) >= interval {
			confirmedAt = now
			if err := k.confirm(ctx, m, c); err != nil && !errors.Is(err, errUnconfirmed) {
				return err
			}
		}
	}
}
