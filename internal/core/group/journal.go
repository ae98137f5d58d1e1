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
	LastToJoin MemberIdentity
	LastJoined time.Duration

	// Partitions is how many are assigned, and Moved how many of all have another owner than before; -1 where the group's
	// protocol is not that of consumers.
	Partitions, Moved int
	Moves             []Move  // some of them
	Pauses            []Pause // the longest
	// TotalPause is the sum over partitions of the time that nobody read them.
	TotalPause time.Duration
}

// Trigger is something that a group has to rebalance for.
type Trigger struct {
	At     time.Time
	Cause  Cause
	Member MemberIdentity
	Reason string // in the words of the client (KIP-800), or empty
}

// MemberIdentity is a member as a person may know it.
type MemberIdentity struct {
	Member, Instance string // Instance is empty where the member is not static
	Client
}

// Move is a partition that went from one owner to another, each a member id or an instance id; empty: nobody.
type Move struct {
	Partition moldau.TopicPartition
	From, To  string
}

// Pause is partitions that nobody read, since their owner had let them go or was gone, until the members had their assignment.
type Pause struct {
	Member     MemberIdentity // who had them
	Partitions int
	Duration   time.Duration
}

// What an entry has at most of each list, and of what a client says.
const (
	triggersMax    = 10
	movesMax       = 50
	pausesMax      = 10
	reasonBytesMax = 200
)

// activeRebalance is a rebalance under way.
type activeRebalance struct {
	entry       Rebalance
	before      owners
	ownedBefore map[string]int // partitions of each owner before
	paused      []pausedPartitions
	unowned     map[topicIDPartition]pausedPartitions // of a group of consumers: each partition that nobody has
}

// pausedPartitions is a member's partitions while nobody reads them.
type pausedPartitions struct {
	owner      MemberIdentity
	partitions int
	since      time.Time
}

// owners is who has which partition, by the name of the owner.
type owners map[moldau.TopicPartition]string

// name is what an owner is known by, also when its client has started again.
func (w MemberIdentity) name() string {
	if w.Instance != "" {
		return w.Instance
	}
	return w.Member
}

// newActiveRebalance begins an entry. already is partitions that nobody reads already.
func newActiveRebalance(group string, now time.Time, before owners, paused []pausedPartitions) *activeRebalance {
	u := &activeRebalance{entry: Rebalance{Group: group, Began: now}, before: before, ownedBefore: map[string]int{}, paused: paused, unowned: map[topicIDPartition]pausedPartitions{}}
	for _, name := range before { // order does not matter: they are counted
		u.ownedBefore[name]++
	}
	return u
}

// addTrigger notes what the group has to rebalance for.
func (u *activeRebalance) addTrigger(t Trigger) {
	if len(u.entry.Triggers) < triggersMax {
		t.Reason = t.Reason[:min(len(t.Reason), reasonBytesMax)]
		u.entry.Triggers = append(u.entry.Triggers, t)
	}
}

// recordJoin notes that a member has come and still reads some partitions.
func (u *activeRebalance) recordJoin(now time.Time, member MemberIdentity, stillOwned int) {
	u.entry.LastToJoin, u.entry.LastJoined = member, now.Sub(u.entry.Began)
	u.startPause(member, u.ownedBefore[member.name()]-stillOwned, now)
}

// startPause notes that nobody reads some partitions of a member any more.
func (u *activeRebalance) startPause(member MemberIdentity, partitions int, since time.Time) {
	if partitions > 0 && !slices.ContainsFunc(u.paused, func(i pausedPartitions) bool { return i.owner.name() == member.name() }) {
		u.paused = append(u.paused, pausedPartitions{member, partitions, since})
	}
}

// finish completes the entry: partitions have the owners in after, nil where that is not known.
func (u *activeRebalance) finish(now time.Time, after owners) Rebalance {
	e := u.entry
	e.Ended = now
	if after == nil {
		e.Partitions, e.Moved = -1, -1
	} else {
		moves := diffOwners(u.before, after)
		e.Partitions, e.Moved = len(after), len(moves)
		e.Moves = slices.Clone(moves[:min(len(moves), movesMax)])
	}
	if e.Members == 0 { // nobody reads them from now on either
		return e
	}
	for _, i := range u.paused {
		s := Pause{i.owner, i.partitions, now.Sub(i.since)}
		e.Pauses = append(e.Pauses, s)
		e.TotalPause = saturate.Add(e.TotalPause, saturate.Mul(int64(s.Duration), time.Duration(s.Partitions)))
	}
	slices.SortStableFunc(e.Pauses, func(a, b Pause) int { return cmp.Compare(b.Duration, a.Duration) })
	e.Pauses = e.Pauses[:min(len(e.Pauses), pausesMax)]
	return e
}

// diffOwners is the partitions that have another owner after than before.
func diffOwners(before, after owners) (moves []Move) {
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
