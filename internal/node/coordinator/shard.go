package coordinator

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// batchFlushBytes is the size at which a batch is appended without waiting for the end of the
// round.
const batchFlushBytes = 256 << 10

// uncommittedMax is the number of outputs per shard that may wait for a commit before client
// commands are rejected. Without it, clients that time out and retry on a hung disk would grow the
// queue without bound.
const uncommittedMax = 10_000

// shard is a partition of the internal topic and its state machine.
type shard[M rsm.Machine[R], R rsm.Record] struct {
	kind    Kind[M, R]
	p       *partition.Partition
	epoch   moldau.LeaderEpoch // leader epoch at which the shard was created
	machine M
	active  bool // loaded and not yet discarded
	failed  bool // the load failed

	// batch holds records that have been replayed but not appended. The first of them will get
	// offset next.
	batch       *record.Builder
	sync        bool // an output in the batch has Output.Sync set
	next        moldau.Offset
	unappended  []pendingOutput // outputs whose records are in batch
	uncommitted []pendingOutput // outputs that wait for the high watermark
	codecs      record.Codecs
	// retryAt is when a stalled shard retries its append. It is zero if the shard is not stalled.
	retryAt time.Time
}

// pendingOutput holds replies and effects until the high watermark reaches end.
type pendingOutput struct {
	end     moldau.Offset
	replies []rsm.Reply
	effects []any
}

func newShard[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], p *partition.Partition) *shard[M, R] {
	return &shard[M, R]{kind: kind, p: p, epoch: p.Epoch()}
}

// activate installs a loaded machine. end is the log end offset.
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

// batchBytesMax returns the topic's max.message.bytes. The output of a Tick is not checked against
// it.
func (s *shard[M, R]) batchBytesMax() int { return s.p.Settings().Checks.MessageBytesMax }

// canAppend reports whether the shard is not stalled and its partition accepts records.
func (s *shard[M, R]) canAppend() bool { return s.retryAt.IsZero() && s.p.CanAppend() }

// appendRetryBackoff is the delay before retrying a stalled append, or a Tick that was skipped
// because the partition accepts no records.
const appendRetryBackoff = time.Second

// deadline returns the time of the next append retry or, if the shard is not stalled, of the
// machine's next Tick. It returns false if there is none.
func (s *shard[M, R]) deadline() (time.Time, bool) {
	switch {
	case !s.active:
		return time.Time{}, false
	case !s.retryAt.IsZero():
		return s.retryAt, true
	}
	return s.machine.Deadline()
}

// isDue reports whether the shard's deadline has passed.
func (s *shard[M, R]) isDue(now time.Time) bool {
	at, ok := s.deadline()
	return ok && !now.Before(at)
}

// addToBatch adds an output's encoded records to the open batch, replays them at the offsets they
// will get, and queues the replies and effects.
func (s *shard[M, R]) addToBatch(out rsm.Output[R], encoded []record.Record) {
	end := out.After + 1
	for i, r := range out.Records {
		offset := s.next + moldau.Offset(s.batch.Count())
		s.batch.Add(encoded[i])
		s.machine.Replay(offset, r)
		end, s.sync = offset+1, s.sync || out.Sync
	}
	if len(out.Replies) > 0 || len(out.Effects) > 0 {
		s.unappended = append(s.unappended, pendingOutput{end, out.Replies, out.Effects})
	}
}

// appendBatch appends the open batch, if it has records. After an error the batch is unchanged and
// can be retried.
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

// write appends b to the partition and arranges for the loop to be notified of its commit. An error
// wraps an *AppendError.
func (s *shard[M, R]) write(l *loop[M, R], b record.Batch, opts partition.AppendOptions) error {
	appended, code, err := s.p.AppendWith(opts, b, true, commitWaiter[M, R]{l, s}, 0)
	if code != moldau.None {
		return fmt.Errorf("append to %v: %w", s.p.Name, &AppendError{code, err})
	}
	if appended.Base != s.next { // checked first, because boxing the arguments allocates
		must.True(false, "coordinator of %v appended at offset %d, expected %d", s.p.Name, appended.Base, s.next)
	}
	s.next, s.sync = appended.Last+1, false
	s.batch.Reset(s.next)
	return nil
}

// commitWaiter is a partition.Waiter that forwards the outcome of an append to the shard's loop.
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

// releaseCommitted removes the outputs whose records are below the high watermark and passes them
// to deliver.
func (s *shard[M, R]) releaseCommitted(deliver func(pendingOutput)) {
	hw := s.p.HighWatermark()
	kept := s.uncommitted[:0]
	for _, out := range s.uncommitted {
		if out.end <= hw {
			deliver(out)
		} else {
			kept = append(kept, out)
		}
	}
	clear(s.uncommitted[len(kept):])
	s.uncommitted = kept
}
