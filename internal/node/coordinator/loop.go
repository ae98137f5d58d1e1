package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime/debug"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// loop runs several machines in rounds: commands, and then one append for each machine that has decided something. All but the inbox
// is touched within a round only.
type loop[M rsm.Machine[R], R rsm.Record] struct {
	c       *Coordinator[M, R]
	inbox   *inbox[M, R]
	tickets tickets
	encoder encoder[R]
	alarm   alarm
	shards  map[int32]*shard[M, R]
	touched []*shard[M, R] // in this round
	early   []early        // ascending by until

	// For rsm.Stats.
	reloads, refused int
	loadTimeMax      time.Duration
}

func newLoop[M rsm.Machine[R], R rsm.Record](c *Coordinator[M, R]) *loop[M, R] {
	in := newInbox[M, R]()
	return &loop[M, R]{
		c: c, inbox: in, alarm: alarm{clock: c.opt.Env.Clock, ring: func() { in.putAlways((*loop[M, R]).tick) }}, shards: map[int32]*shard[M, R]{},
		tickets: tickets{holders: map[rsm.Ticket]holder{}},
	}
}

func (l *loop[M, R]) now() time.Time { return l.c.opt.Env.Clock.Now() }

// run does what waits, round after round, until the inbox is closed.
func (l *loop[M, R]) run() {
	jobs, closed := l.inbox.take(nil)
	for ; !closed; jobs, closed = l.inbox.take(jobs) {
		for _, job := range jobs {
			job(l)
		}
		l.flush()
		l.inbox.leave()
	}
	clear(l.shards)
	l.tickets.voidAll(ErrNotCoordinator)
	for _, e := range l.early {
		e.again()
	}
	for _, job := range jobs {
		job(l) // there is no shard any more: who asks is told so
	}
	l.alarm.stop()
}

// runHere is a round of one command on the goroutine of who gives it; false where the loop has other things to do.
func (l *loop[M, R]) runHere(partition int32, w *waiter, cmd *Command[M, R]) bool {
	if !l.inbox.enter() {
		return false
	}
	defer l.inbox.leave()
	l.decide(partition, w, cmd)
	l.flush()
	return true
}

// sorted lists the shards by partition.
func (l *loop[M, R]) sorted() []*shard[M, R] {
	return slices.SortedFunc(maps.Values(l.shards), func(a, b *shard[M, R]) int { return cmp.Compare(a.p.Name.Partition, b.p.Name.Partition) })
}

// decide runs a command.
func (l *loop[M, R]) decide(partition int32, w *waiter, cmd *Command[M, R]) {
	s, err := l.ready(partition)
	if err != nil {
		l.putOff(partition, w, err, func() { l.decide(partition, w, cmd) })
		return
	}
	if len(s.waiting) >= uncommittedMax && !cmd.Own {
		w.tell(nil, fmt.Errorf("%w: %d replies wait for the commit of their records", ErrBusy, len(s.waiting)))
		return
	}
	l.touch(s)
	to := l.tickets.issue(partition, w)
	defer l.contain(s)
	out := cmd.Decide(s.machine, l.now(), to)
	if cmd.Within == nil || len(out.Records) == 0 {
		l.take(s, to, out)
		return
	}
	l.apart(s, to, func() (own[R], error) { return s.within(*cmd.Within, cmd.Guard, out, l.now()) })
}

// ready returns the shard of a partition whose machine can decide, or why there is none.
func (l *loop[M, R]) ready(partition int32) (*shard[M, R], error) {
	s := l.shards[partition]
	switch {
	case s == nil:
		return nil, ErrNotCoordinator
	case s.failed:
		return nil, ErrNotLoaded
	case !s.active:
		return nil, ErrLoading
	case !s.takes():
		// A refusal that touches no machine: what it would decide could not be written down.
		return nil, ErrNotTaken
	}
	return s, nil
}

// mark writes a marker.
func (l *loop[M, R]) mark(partition int32, w *waiter, m Marker) {
	s, err := l.ready(partition)
	if err != nil {
		l.putOff(partition, w, err, func() { l.mark(partition, w, m) })
		return
	}
	l.touch(s)
	to := l.tickets.issue(partition, w)
	l.apart(s, to, func() (own[R], error) { return s.marker(m, to, l.now()), nil })
}

// apart appends a batch of its own behind what was gathered, unless the partition refuses it.
func (l *loop[M, R]) apart(s *shard[M, R], to rsm.Ticket, build func() (own[R], error)) {
	if l.append(s); !s.active || !s.again.IsZero() {
		return // and who waits was told
	}
	o, err := build()
	if err != nil {
		l.tickets.end(to, nil, err)
		return
	}
	if limit := s.limit(); len(o.batch) > limit {
		l.refuse(to, o.held.replies, &Refusal{moldau.MessageTooLarge, fmt.Errorf("a batch of %d bytes, and max.message.bytes is %d", len(o.batch), limit)})
		return
	}
	if code, err := s.p.Check(o.leave, o.batch); code != moldau.None {
		l.refuse(to, o.held.replies, &Refusal{code, err})
		return
	}
	switch err := s.appendApart(l, o); {
	case passes(err):
		l.refused++
		l.refuse(to, o.held.replies, err)
	case err != nil:
		l.drop(s, err)
	default:
		l.release(s)
	}
}

// take replays what a machine has decided and gathers it for the next append. to is who asked for it, if anybody did.
func (l *loop[M, R]) take(s *shard[M, R], to rsm.Ticket, out rsm.Output[R]) {
	limit, room := s.limit(), math.MaxInt // what a machine does by itself cannot be refused
	if to != rsm.NoTicket {
		room = limit - record.HeaderLen
	}
	encoded, size := l.encoder.encode(out.Records, l.now(), room)
	if half := len(out.Records) / 2; size > room && out.Loose && half > 0 {
		l.take(s, to, rsm.Output[R]{Records: out.Records[:half], Loose: true, Sync: out.Sync, After: out.After})
		if s.active && s.again.IsZero() { // else who waits was told
			out.Records = out.Records[half:]
			l.take(s, to, out)
		}
		return
	}
	if size > room {
		l.refuse(to, out.Replies, &Refusal{moldau.MessageTooLarge, fmt.Errorf("records of %d bytes or more, and max.message.bytes is %d", size, limit)})
		return
	}
	if s.batch.Count() > 0 && s.batch.Size()+size > limit {
		if l.append(s); !s.active {
			return // and who waits was told
		}
	}
	s.gather(out, encoded)
	if s.batch.Size() >= batchFull {
		l.append(s)
	}
}

// refuse tells who asked why it does not happen, and those who were to hear of it too.
func (l *loop[M, R]) refuse(to rsm.Ticket, replies []rsm.Reply, why error) {
	l.tickets.end(to, nil, why)
	for _, r := range replies {
		l.tickets.end(r.To, nil, why)
	}
}

// touch notes that a machine takes a step in this round.
func (l *loop[M, R]) touch(s *shard[M, R]) {
	if !slices.Contains(l.touched, s) {
		l.touched = append(l.touched, s)
	}
}

// flush appends what was gathered in this round, releases what is committed, and sets the alarm for deadlines that have come nearer.
func (l *loop[M, R]) flush() {
	for _, s := range l.touched {
		l.append(s)
		l.expect(s)
	}
	clear(l.touched)
	l.touched = l.touched[:0]
}

// append writes the gathered records of a shard as one batch.
func (l *loop[M, R]) append(s *shard[M, R]) {
	if !s.active {
		return // given up in this round
	}
	defer l.contain(s)
	switch err := s.append(l); {
	case err == nil:
		l.goOn(s)
		l.release(s)
	case passes(err):
		l.stall(s, err)
	default:
		l.drop(s, err)
	}
}

// passes reports whether an append was refused for a reason that passes by itself, such as a full disk. The log has nothing of it.
func passes(err error) bool {
	var refusal *Refusal
	return errors.As(err, &refusal) && refusal.Code == moldau.NotEnoughReplicas
}

// stall keeps what a machine has decided and its log does not take yet, and has it tried again. Loaded anew, the machine would lose what only
// those who live know, and want the same again at once. Who waits is told to come again, and so is who comes meanwhile.
func (l *loop[M, R]) stall(s *shard[M, R], why error) {
	if s.again.IsZero() {
		l.c.opt.Logger.Warn("a coordinator stands still: its log does not take records; it goes on by itself", "partition", s.p.Name.String(), "error", why)
	}
	l.refused++
	s.again = l.now().Add(refusedPause)
	l.tickets.void(s.p.Name.Partition, ErrNotTaken)
}

// goOn ends a stall, if there is one.
func (l *loop[M, R]) goOn(s *shard[M, R]) {
	if s.again.IsZero() {
		return
	}
	s.again = time.Time{}
	if l.c.kind.Unheard != nil {
		l.c.kind.Unheard(s.machine, l.now())
	}
	l.c.opt.Logger.Info("a coordinator goes on: its log takes records again", "partition", s.p.Name.String())
}

// release tells replies, and does effects, whose records are committed.
func (l *loop[M, R]) release(s *shard[M, R]) {
	s.release(func(h held) {
		for _, r := range h.replies {
			l.tickets.answer(r.To, r.Response)
		}
		for _, e := range h.effects {
			l.c.kind.Effect(s.p.Name.Partition, s.epoch, e)
		}
	})
}

// contain is deferred where a client can lead a machine to a bug of ours. A panic then costs neither the broker nor other machines, and leaves
// no half of a step.
func (l *loop[M, R]) contain(s *shard[M, R]) {
	if broken := recover(); broken != nil {
		l.c.opt.Logger.Error("a coordinator panicked; please report it", "partition", s.p.Name.String(), "panic", fmt.Sprint(broken), "stack", string(debug.Stack()))
		l.drop(s, fmt.Errorf("panic: %v", broken))
	}
}

// drop gives up a machine that may differ from its log, and loads it anew.
func (l *loop[M, R]) drop(s *shard[M, R], why error) {
	if l.shards[s.p.Name.Partition] != s {
		return
	}
	s.active = false
	delete(l.shards, s.p.Name.Partition)
	l.c.opt.Logger.Warn("a coordinator is loaded again: its log may lack what it has decided", "partition", s.p.Name.String(), "error", why)
	l.tickets.void(s.p.Name.Partition, ErrNotTaken)
	l.reloads++
	l.lead(s.p)
}

// lead begins to load the machine of a partition.
func (l *loop[M, R]) lead(p *partition.Partition) {
	index := p.Name.Partition
	if old := l.shards[index]; old != nil {
		if old.p == p && old.epoch == p.Epoch() && !old.failed {
			return // news of the partition that do not concern its machine
		}
		old.active = false
		l.tickets.void(index, ErrNotCoordinator)
	}
	s := newShard[M, R](l.c.kind, p)
	l.shards[index] = s
	l.c.ended.Add(1)
	l.c.opt.Env.Go("load "+l.c.kind.Name, func() { // ends when the log was read, or with Stop
		defer l.c.ended.Done()
		ld, begun := &loader[M, R]{kind: l.c.kind}, l.now()
		m, end, err := ld.load(p, l.c.loads, l.c.stopping)
		took := l.now().Sub(begun)
		if err == nil {
			err = ld.prepare(p, l.c.stopping)
		}
		l.inbox.putAlways(func(l *loop[M, R]) {
			l.loadTimeMax = max(l.loadTimeMax, took)
			l.loaded(s, ld, m, end, err)
		})
	})
}

// loaded puts a machine to work.
func (l *loop[M, R]) loaded(s *shard[M, R], ld *loader[M, R], m M, end moldau.Offset, err error) {
	index := s.p.Name.Partition
	if l.shards[index] != s {
		return // led anew meanwhile, or not any more
	}
	if err != nil {
		l.c.opt.Logger.Error("a coordinator could not be loaded; nobody whose state is in this partition is served", "partition", s.p.Name.String(), "error", err)
		s.failed = true
		l.takeEarly(index)
		return
	}
	l.tellUnreadable(s, ld)
	s.begin(m, end, l.now())
	if ld.first != nil {
		l.runFirst(s, ld.first)
	}
	l.expect(s)
	l.takeEarly(index)
}

// runFirst runs the command that precedes all others. Its records are gathered one by one, so that
// they are split into batches of a valid size.
func (l *loop[M, R]) runFirst(s *shard[M, R], command func(M, time.Time) rsm.Output[R]) {
	l.touch(s)
	defer l.contain(s)
	out := command(s.machine, l.now())
	for ; len(out.Records) > 1 && s.active; out.Records = out.Records[1:] {
		l.take(s, rsm.NoTicket, rsm.Output[R]{Records: out.Records[:1], Sync: out.Sync})
	}
	if s.active {
		l.take(s, rsm.NoTicket, out)
	}
}

// tellUnreadable tells of records that a load could not read.
func (l *loop[M, R]) tellUnreadable(s *shard[M, R], ld *loader[M, R]) {
	if ld.unreadable == 0 {
		return
	}
	l.c.unreadable.Add(int64(ld.unreadable))
	l.c.opt.Logger.Error("records cannot be read, and what they said is lost: "+l.c.kind.Remedy, "partition", s.p.Name.String(),
		"records", ld.unreadable, "first", errors.Join(ld.causes...))
}

func (l *loop[M, R]) resign(partition int32) {
	s := l.shards[partition]
	if s == nil {
		return
	}
	s.active = false
	delete(l.shards, partition)
	l.tickets.void(partition, ErrNotCoordinator)
	l.takeEarly(partition)
}
