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

// batchFull is the size from which a batch is appended before the round ends.
const batchFull = 256 << 10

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
	batch   *record.Builder
	sync    bool // a step in the batch has Output.Sync
	next    moldau.Offset
	held    []held // replies of these records
	waiting []held // replies whose records are appended and not yet known to be committed
	codecs  record.Codecs
	// again is when an append that was refused for a while is tried again; zero: none was.
	again time.Time
}

// held is replies and effects that wait until all below end is committed.
type held struct {
	end     moldau.Offset
	replies []rsm.Reply
	effects []any
}

func newShard[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], p *partition.Partition) *shard[M, R] {
	return &shard[M, R]{kind: kind, p: p, epoch: p.Epoch()}
}

// begin puts the loaded machine to work on a log that ends at end.
func (s *shard[M, R]) begin(m M, end moldau.Offset, now time.Time) {
	s.machine, s.active, s.next = m, true, end
	s.batch = s.builder(end)
	m.Loaded(now)
}

func (s *shard[M, R]) builder(at moldau.Offset) *record.Builder {
	b := record.NewBuilder(at)
	b.Compression.Codec = s.kind.Codec
	return b
}

// limit is the size that a batch may have, but for one with what the machine does by itself.
func (s *shard[M, R]) limit() int { return s.p.Settings().Checks.MessageBytesMax }

// takes reports whether what the machine would decide could be written down.
func (s *shard[M, R]) takes() bool { return s.again.IsZero() && s.p.Takes() }

// refusedPause is how long what is due, or was refused for a while, waits where the partition takes nothing, before it is tried again.
const refusedPause = time.Second

// deadline is when the machine wants to do something by itself, or to append again what was refused; false: never, as things stand.
func (s *shard[M, R]) deadline() (time.Time, bool) {
	switch {
	case !s.active:
		return time.Time{}, false
	case !s.again.IsZero():
		return s.again, true
	}
	return s.machine.Deadline()
}

// due reports whether the deadline has come.
func (s *shard[M, R]) due(now time.Time) bool {
	at, ok := s.deadline()
	return ok && !now.Before(at)
}

// gather adds the encoded records of a step to the batch, and replays them at the offsets that they are going to have.
func (s *shard[M, R]) gather(out rsm.Output[R], encoded []record.Record) {
	end := out.After + 1
	for i, r := range out.Records {
		at := s.next + moldau.Offset(s.batch.Count())
		s.batch.Add(encoded[i])
		s.machine.Replay(at, r)
		end, s.sync = at+1, s.sync || out.Sync
	}
	if len(out.Replies) > 0 || len(out.Effects) > 0 {
		s.held = append(s.held, held{end, out.Replies, out.Effects})
	}
}

// append writes what was gathered.
func (s *shard[M, R]) append(l *loop[M, R]) error {
	s.waiting = append(s.waiting, s.held...)
	clear(s.held)
	s.held = s.held[:0]
	count := s.batch.Count()
	if count == 0 {
		return nil
	}
	b, err := l.encoder.build(s.batch, &s.codecs)
	if err != nil {
		return err
	}
	return s.write(l, b, partition.Leave{Sync: s.sync})
}

// write appends a batch at the end of the log. What it waits for is told to the loop. Errors: a *Refusal.
func (s *shard[M, R]) write(l *loop[M, R], b record.Batch, leave partition.Leave) error {
	at, code, err := s.p.AppendWith(leave, b, true, committed[M, R]{l, s}, 0)
	if code != moldau.None {
		return fmt.Errorf("append to %v: %w", s.p.Name, &Refusal{code, err})
	}
	if at.Base != s.next { // boxing the arguments costs an allocation each
		must.True(false, "the coordinator of %v wrote at offset %d, and had reckoned with %d", s.p.Name, at.Base, s.next)
	}
	s.next, s.sync = at.Last+1, false
	s.batch.Reset(s.next)
	return nil
}

// committed is a partition.Waiter that has the loop look again.
type committed[M rsm.Machine[R], R rsm.Record] struct {
	l *loop[M, R]
	s *shard[M, R]
}

// Committed implements partition.Waiter.
func (c committed[M, R]) Committed(_ int, code moldau.Code) {
	c.l.inbox.putAlways(func(l *loop[M, R]) {
		if l.shards[c.s.p.Name.Partition] != c.s {
			return
		}
		if code != moldau.None {
			l.drop(c.s, fmt.Errorf("commit: %v", code))
			return
		}
		l.release(c.s)
	})
}

// release takes out the replies that may be told, and the effects that may be done, and gives them to tell.
func (s *shard[M, R]) release(tell func(held)) {
	hw := s.p.HighWatermark()
	kept := s.waiting[:0]
	for _, h := range s.waiting {
		if h.end <= hw || plant.Has(plant.CoordinatorTellsEarly) {
			tell(h)
		} else {
			kept = append(kept, h)
		}
	}
	clear(s.waiting[len(kept):])
	s.waiting = kept
}
