package coordinator

import (
	"fmt"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// batchFull is the size from which a batch is appended before the round ends.
const batchFull = 256 << 10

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
	next    moldau.Offset
	held    []held // replies of these records
	waiting []held // replies whose records are appended and not yet known to be committed
	codecs  record.Codecs
	// again is when an append that was refused for a while is tried again; zero: none was.
	again time.Time

	// Records that the load could not read, and why the first of them.
	unreadable int
	causes     []error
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
		end = at + 1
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
	return s.write(l, b, partition.Leave{})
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
	s.next = at.Last + 1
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

// load reads the log into a new machine and returns it with the offset at which the log ends.
//
// places bounds how many are read at a time. Errors: ErrNotCoordinator once stopping is closed; the damage of a log that has some. What was
// said last may stand behind that: how far a group has read, or that a transaction is committed.
func (s *shard[M, R]) load(places chan struct{}, stopping <-chan struct{}) (m M, end moldau.Offset, err error) {
	select {
	case <-s.p.Settled():
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	select {
	case <-s.p.Writable(): // the loop that is going to append does not wait
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	select {
	case places <- struct{}{}:
	case <-stopping:
		return m, 0, ErrNotCoordinator
	}
	defer func() { <-places }()
	log := s.p.Log()
	if log == nil {
		return m, 0, fmt.Errorf("partition %v: %w", s.p.Name, partition.ErrOffline)
	}
	if m, end, err = s.read(log); err != nil {
		return m, 0, err
	}
	if s.p.HighWatermark() < end {
		// What the machine does first builds upon these records, and nobody would tell the loop that they are committed. Where this fails,
		// the partition is offline, or its flusher tries again.
		_ = s.p.Flush()
	}
	return m, end, nil
}

// Read reads a log that nobody leads yet into a new machine. What cannot be read is told by who coordinates it.
func Read[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], log *commitlog.Log) (M, error) {
	s := &shard[M, R]{kind: kind}
	m, _, err := s.read(log)
	return m, err
}

// read reads the log into a new machine.
func (s *shard[M, R]) read(log *commitlog.Log) (m M, end moldau.Offset, err error) {
	if damage := log.Damage(); damage != nil {
		return m, 0, damage
	}
	m = s.kind.New()
	var buf []byte
	at, end := log.Start(), log.End()
	for at < end {
		region, err := log.Read(at, loadBytes, end, true)
		if err != nil {
			return m, 0, err
		}
		if region.Len == 0 {
			break // compaction has emptied the end
		}
		buf, err = region.Append(buf[:0])
		at = region.Next
		region.Release()
		if err == nil {
			err = s.replay(m, buf)
		}
		if err != nil {
			return m, 0, err
		}
	}
	return m, end, nil
}

// openedMax is how large a compressed batch may become: as large as it is, for nobody but a coordinator writes there.
const openedMax = math.MaxInt32

// loadBytes is how much of a log is read at a time.
const loadBytes = 1 << 20

// causesMax is how many unreadable records of a load are told one by one.
const causesMax = 5

// passOver notes what cannot be read.
func (s *shard[M, R]) passOver(why error) {
	if s.unreadable++; s.unreadable <= causesMax {
		s.causes = append(s.causes, why)
	}
}

// replay takes in the records of whole batches. What cannot be read costs what it said, and not all that is in the partition: Apache Kafka
// serves no group of it then, and of transactional ids those that stand before it.
func (s *shard[M, R]) replay(m M, batches []byte) error {
	for len(batches) > 0 {
		b, rest, err := record.Split(batches)
		if err != nil {
			return err
		}
		batches = rest
		if !b.CRCValid() { // a start does not look at what was synced before
			s.passOver(fmt.Errorf("batch at offset %d: its checksum is wrong", b.BaseOffset()))
			continue
		}
		by := rsm.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
		if b.IsControl() {
			if marker, err := b.Marker(); err == nil && s.kind.Marker != nil { // other control records end no transaction
				m.Replay(b.LastOffset(), s.kind.Marker(by, marker.Commit))
			}
			continue
		}
		for r, err := range b.Records(&s.codecs, openedMax) {
			if err != nil {
				s.passOver(fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err))
				break
			}
			rec, known, err := s.kind.Decode(r.Key, r.Value)
			if err != nil {
				s.passOver(fmt.Errorf("record at offset %d: %w", r.Offset, err))
			}
			if known && b.IsTransactional() && s.kind.Within != nil {
				rec = s.kind.Within(rec, by)
			}
			if known {
				m.Replay(r.Offset, rec)
			}
		}
	}
	return nil
}
