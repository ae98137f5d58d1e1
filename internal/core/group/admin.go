package group

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// sorted lists the groups by id.
func (s *Groups) sorted() []*group {
	list := make([]*group, 0, len(s.byID))
	for _, g := range s.byID { // order does not matter: they are sorted below
		list = append(list, g)
	}
	slices.SortFunc(list, func(a, b *group) int { return cmp.Compare(a.id, b.id) })
	return list
}

// Describe tells of one group. The reply is a kmsg.DescribeGroupsResponseGroup.
func (s *Groups) Describe(now time.Time, to rsm.Ticket, id string, version int16) Output {
	return s.runOp(s.getOrNew(id), now, func(t *groupOp) { t.reply(to, t.describe(version)) })
}

func (t *groupOp) describe(version int16) kmsg.DescribeGroupsResponseGroup {
	r := kmsg.NewDescribeGroupsResponseGroup()
	r.Group = t.id
	if !t.exists() || t.consumerGroup != nil { // of which ConsumerGroupDescribe tells
		r.State = string(Dead)
		if version >= 6 {
			message := "there is no classic group " + t.id
			r.ErrorCode, r.ErrorMessage = int16(moldau.GroupIDNotFound), &message
		}
		return r
	}
	c := &t.classicGroup
	r.State, r.ProtocolType = string(c.state), c.protocolType
	stable := c.state == Stable
	if stable {
		r.Protocol = c.protocol
	}
	for _, m := range c.members {
		d := kmsg.NewDescribeGroupsResponseGroupMember()
		d.MemberID, d.InstanceID, d.ClientID, d.ClientHost = m.id, m.instance, m.client.ID, m.client.Host
		if d.MemberAssignment = m.assignment; stable {
			d.ProtocolMetadata = m.metadata(c.protocol)
		}
		r.Members = append(r.Members, d)
	}
	return r
}

// Filter says which groups a listing has; what is empty lets all pass. Names are compared without regard to case.
type Filter struct{ States, Types []string }

// The types of groups, as listings name them.
const (
	groupTypeClassic  = "classic"
	groupTypeConsumer = "consumer"
)

// List lists groups by id. The reply is a []kmsg.ListGroupsResponseGroup.
func (s *Groups) List(to rsm.Ticket, f Filter) Output {
	matches := func(list []string, value string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(w string) bool { return strings.EqualFold(w, value) })
	}
	out := Output{After: noOffset}
	list := []kmsg.ListGroupsResponseGroup{}
	for _, g := range s.sorted() {
		l := kmsg.NewListGroupsResponseGroup()
		l.Group, l.GroupState = g.id, string(g.membership().groupState())
		l.GroupType, l.ProtocolType = g.membership().types()
		if !g.exists() || !matches(f.States, l.GroupState) || !matches(f.Types, l.GroupType) {
			continue
		}
		list = append(list, l)
		out.After = max(out.After, g.lastRecord)
	}
	out.Replies = []rsm.Reply{{To: to, Response: list}}
	return out
}

// Delete ends a group that nobody is in, with its offsets. The reply is a moldau.Code.
func (s *Groups) Delete(now time.Time, to rsm.Ticket, id string) Output {
	return s.runOp(s.getOrNew(id), now, func(t *groupOp) {
		code := moldau.None
		switch {
		case !t.exists():
			code = moldau.GroupIDNotFound
		case t.membership().groupState() != Empty:
			code = moldau.NonEmptyGroup
		default:
			t.out.NonAtomic = true // the group itself goes last
			for _, tp := range t.offsets.allPartitions() {
				t.appendRecord(&OffsetCommitRecord{ID: t.id, Partition: tp})
			}
			t.membership().writeTombstones(t)
		}
		t.reply(to, code)
	})
}

// Counts are how many groups are in each state, and how many offsets they have committed.
type Counts struct {
	ByState   map[State]int // classic groups
	Consumers map[State]int // groups of consumers
	Offsets   int
}

// Count counts the groups, for metrics.
func (s *Groups) Count() Counts {
	c := Counts{ByState: map[State]int{}, Consumers: map[State]int{}}
	for _, g := range s.byID { // order does not matter: they are counted
		states := c.ByState
		if g.consumerGroup != nil {
			states = c.Consumers
		}
		states[g.membership().groupState()]++
		c.Offsets += len(g.offsets.byPartition)
	}
	return c
}
