package coordinator

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// batchFlushBytes is the size from which a batch is appended before the round ends.
const batchFlushBytes = 256 << 10

// uncommittedMax is how many steps of a machine may wait for their commit before clients are refused: those who give up on a disk that hangs come again.
const uncommittedMax = 10_000

// shard is a partition of the internal topic with its machine.
type shard[M rsm.Machine[R], R rsm.Record] struct {
	kind    Kind[M, R]
	p       *partition.Partition
	epoch   moldau.LeaderEpoch // at which the partition is led
	machine M
	active  bool // loaded, and not given up
	failed  bool // it could not be loaded

	// Records that are replayed and not appended yet; the first gets offset next.
	batch       *record.Builder
	sync        bool // a step in the batch has Output.Sync
	next        moldau.Offset
	unappended  []pendingOutput // replies of these records
	uncommitted []pendingOutput // replies whose records are appended and not yet known to be committed
	codecs      record.Codecs
	// retryAt is when an append that was refused for a while is tried again; zero: none was.
	retryAt time.Time
}

// pendingOutput is replies and effects that wait until all below end is committed.
type pendingOutput struct {
	end     moldau.Offset
	replies []rsm.Reply
	effects []any
}

func newShard[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], p *partition.Partition) *shard[M, R] {
	return &shard[M, R]{kind: kind, p: p, epoch: p.Epoch()}
}

// activate puts the loaded machine to work on a log that ends at end.
func (s *shard[M, R]) activate(m M, end moldau.Offset, now time.Time) {
	s.machine, s.active, s.next = m, true, end
	s.batch = s.newBuilder(end)
	m.Loaded(now)
}

func (s *shard[M, R]) newBuilder(base moldau.Offset) *record.Builder {
	b := record.NewBuilder(base)
	b.Compression.Codec = s.kind.Codec
	return b
}

// batchBytesMax is the size that a batch may have, but for one with what the machine does by itself.
func (s *shard[M, R]) batchBytesMax() int { return s.p.Settings().Checks.MessageBytesMax }

// canAppend reports whether what the machine would decide could be written down.
func (s *shard[M, R]) canAppend() bool { return s.retryAt.IsZero() && s.p.CanAppend() }

// appendRetryBackoff is how long what is due, or was refused for a while, waits where the partition takes nothing, before it is tried again.
const appendRetryBackoff = time.Second

// deadline is when the machine wants to do something by itself, or to append again what was refused; false: never, as things stand.
func (s *shard[M, R]) deadline() (time.Time, bool) {
	switch {
	case !s.active:
		return time.Time{}, false
	case !s.retryAt.IsZero():
		return s.retryAt, true
	}
	return s.machine.Deadline()
}

// isDue reports whether the deadline has come.
func (s *shard[M, R]) isDue(now time.Time) bool {
	at, ok := s.deadline()
	return ok && !now.Before(at)
}

// addToBatch adds the encoded records of a step to the batch, and replays them at the offsets that they are going to have.
func (s *shard[M, R]) addToBatch(out rsm.Output[R], encoded []record.Record) {
	end := out.After + 1
	for i, r := range out.Records {
		at := s.next + moldau.Offset(s.batch.Count())
		s.batch.Add(encoded[i])
		s.machine.Replay(at, r)
		end, s.sync = at+1, s.sync || out.Sync
	}
	if len(out.Replies) > 0 || len(out.Effects) > 0 {
		s.unappended = append(s.unappended, pendingOutput{end, out.Replies, out.Effects})
	}
}

// appendBatch writes what was gathered.
func (s *shard[M, R]) appendBatch(l *loop[M, R]) error {
	s.uncommitted = append(s.uncommitted, s.unappended...)
	clear(s.unappended)
	s.unappended = s.unappended[:0]
	count := s.batch.Count()
	if count == 0 {
		return nil
	}
	b, err := l.encoder.build(s.batch, &s.codecs)
	if err != nil {
		return err
	}
	return s.write(l, b, partition.AppendOptions{Sync: s.sync})
}

// write appends a batch at the end of the log. What it waits for is told to the loop. Errors: a *Refusal.
func (s *shard[M, R]) write(l *loop[M, R], b record.Batch, opts partition.AppendOptions) error {
	at, code, err := s.p.AppendWith(opts, b, true, commitWaiter[M, R]{l, s}, 0)
	if code != moldau.None {
		return fmt.Errorf("append to %v: %w", s.p.Name, &AppendError{code, err})
	}
	if at.Base != s.next { // boxing the arguments costs an allocation each
		must.True(false, "the coordinator of %v wrote at offset %d, and had reckoned with %d", s.p.Name, at.Base, s.next)
	}
	s.next, s.sync = at.Last+1, false
	s.batch.Reset(s.next)
	return nil
}

// commitWaiter is a partition.Waiter that has the loop look again.
type commitWaiter[M rsm.Machine[R], R rsm.Record] struct {
	l *loop[M, R]
	s *shard[M, R]
}

// Committed implements partition.Waiter.
func (c commitWaiter[M, R]) Committed(_ int, code moldau.Code) {
	c.l.inbox.putInternal(func(l *loop[M, R]) {
		if l.shards[c.s.p.Name.Partition] != c.s {
			return
		}
		if code != moldau.None {
			l.reload(c.s, fmt.Errorf("commit: %v", code))
			return
		}
		l.releaseCommitted(c.s)
	})
}

// releaseCommitted takes out the replies that may be told, and the effects that may be done, and gives them to tell.
func (s *shard[M, R]) releaseCommitted(deliver func(pendingOutput)) {
	hw := s.p.HighWatermark()
	kept := s.uncommitted[:0]
	for _, h := range s.uncommitted {
		if h.end <= hw || plant.Has(plant.CoordinatorTellsEarly) {
			deliver(h)
		} else {
			kept = append(kept, h)
		}
	}
	clear(s.uncommitted[len(kept):])
	s.uncommitted = kept
}
