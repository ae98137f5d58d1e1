package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Cause is why a group rebalances.
type Cause string

// The causes, as metrics and the journal name them.
const (
	CauseJoin             Cause = "join"              // a member is new
	CauseLeave            Cause = "leave"             // a member said that it goes
	CauseRemoval          Cause = "removal"           // an administrator took a member out, or it is one too many
	CauseSessionTimeout   Cause = "session-timeout"   // a member was not heard of
	CauseRebalanceTimeout Cause = "rebalance-timeout" // a member kept the others waiting for too long
	CauseSubscription     Cause = "subscription"      // a member subscribes to other topics
	CauseAssignor         Cause = "assignor"          // a member offers other assignors
	CauseRelease          Cause = "release"           // a member gave up partitions that others are to get
	CauseTopics           Cause = "topics"            // topics came or went, or have more partitions; no member caused it
	CauseProtocol         Cause = "protocol"          // the group changes to the classic protocol, which all members speak
	CauseRequest          Cause = "request"           // a member asks for it, such as a leader that sees other partitions
)

// Rebalance is an entry of a group's journal: one time that the group was neither stable nor empty. It is an effect of
// Groups, once when it begins and once when it has ended.
type Rebalance struct {
	Group        string
	Began, Ended time.Time // Ended is zero while it is under way
	Generation   int32     // that it led to
	Members      int       // in that
	// Triggers are what caused it, and what came to it before it ended; the last of very many are not here.
	Triggers []Trigger
	// LastToJoin is whom the others waited for, and how long after the beginning it came.
	LastToJoin Who
	LastJoined time.Duration

	// Partitions is how many are assigned, and Moved how many of all have another owner than before; -1 where the group's
	// protocol is not that of consumers.
	Partitions, Moved int
	Moves             []Move // some of them
	Stops             []Stop // the longest
	// Stopped is the sum over partitions of the time that nobody read them.
	Stopped time.Duration
}

// Trigger is something that a group has to rebalance for.
type Trigger struct {
	At     time.Time
	Cause  Cause
	Member Who
	Reason string // in the words of the client (KIP-800), or empty
}

// Who is a member as a person may know it.
type Who struct {
	Member, Instance string // Instance is empty where the member is not static
	Client
}

// Move is a partition that went from one owner to another, each a member id or an instance id; empty: nobody.
type Move struct {
	Partition moldau.TopicPartition
	From, To  string
}

// Stop is partitions that nobody read, since their owner had let them go or was gone, until the members had their assignment.
type Stop struct {
	Member     Who // who had them
	Partitions int
	For        time.Duration
}

// What an entry has at most of each list, and of what a client says.
const (
	triggersMax    = 10
	movesMax       = 50
	stopsMax       = 10
	reasonBytesMax = 200
)

// unrest is a rebalance under way.
type unrest struct {
	entry  Rebalance
	before owners
	had    map[string]int // partitions of each owner before
	idle   []idle
	free   map[parcel]idle // of a group of consumers: each partition that nobody has
}

// idle is a member's partitions while nobody reads them.
type idle struct {
	who        Who
	partitions int
	since      time.Time
}

// owners is who has which partition, by the name of the owner.
type owners map[moldau.TopicPartition]string

// name is what an owner is known by, also when its client has started again.
func (w Who) name() string {
	if w.Instance != "" {
		return w.Instance
	}
	return w.Member
}

// newUnrest begins an entry. already is partitions that nobody reads already.
func newUnrest(group string, now time.Time, before owners, already []idle) *unrest {
	u := &unrest{entry: Rebalance{Group: group, Began: now}, before: before, had: map[string]int{}, idle: already, free: map[parcel]idle{}}
	for _, name := range before { // order does not matter: they are counted
		u.had[name]++
	}
	return u
}

// add notes what the group has to rebalance for.
func (u *unrest) add(t Trigger) {
	if len(u.entry.Triggers) < triggersMax {
		t.Reason = t.Reason[:min(len(t.Reason), reasonBytesMax)]
		u.entry.Triggers = append(u.entry.Triggers, t)
	}
}

// joined notes that a member has come and still reads some partitions.
func (u *unrest) joined(now time.Time, who Who, reads int) {
	u.entry.LastToJoin, u.entry.LastJoined = who, now.Sub(u.entry.Began)
	u.stops(who, u.had[who.name()]-reads, now)
}

// stops notes that nobody reads some partitions of a member any more.
func (u *unrest) stops(who Who, partitions int, since time.Time) {
	if partitions > 0 && !slices.ContainsFunc(u.idle, func(i idle) bool { return i.who.name() == who.name() }) {
		u.idle = append(u.idle, idle{who, partitions, since})
	}
}

// end completes the entry: partitions have the owners in after, nil where that is not known.
func (u *unrest) end(now time.Time, after owners) Rebalance {
	e := u.entry
	e.Ended = now
	if after == nil {
		e.Partitions, e.Moved = -1, -1
	} else {
		moves := difference(u.before, after)
		e.Partitions, e.Moved = len(after), len(moves)
		e.Moves = slices.Clone(moves[:min(len(moves), movesMax)])
	}
	if e.Members == 0 { // nobody reads them from now on either
		return e
	}
	for _, i := range u.idle {
		s := Stop{i.who, i.partitions, now.Sub(i.since)}
		e.Stops = append(e.Stops, s)
		e.Stopped = saturate.Add(e.Stopped, saturate.Mul(int64(s.For), time.Duration(s.Partitions)))
	}
	slices.SortStableFunc(e.Stops, func(a, b Stop) int { return cmp.Compare(b.For, a.For) })
	e.Stops = e.Stops[:min(len(e.Stops), stopsMax)]
	return e
}

// difference is the partitions that have another owner after than before.
func difference(before, after owners) (moves []Move) {
	for at, from := range before { // order does not matter: they are sorted below
		if to := after[at]; to != from {
			moves = append(moves, Move{at, from, to})
		}
	}
	for at, to := range after { // order does not matter: they are sorted below
		if _, ok := before[at]; !ok {
			moves = append(moves, Move{Partition: at, To: to})
		}
	}
	slices.SortFunc(moves, func(a, b Move) int { return comparePartitions(a.Partition, b.Partition) })
	return moves
}
