package group

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// sorted returns the groups ordered by ID.
func (gs *Groups) sorted() []*group {
	list := make([]*group, 0, len(gs.byID))
	for _, g := range gs.byID { // order does not matter: they are sorted below
		list = append(list, g)
	}
	slices.SortFunc(list, func(a, b *group) int { return cmp.Compare(a.id, b.id) })
	return list
}

// Describe handles DescribeGroups for one classic group, from the committed state. The reply is a
// kmsg.DescribeGroupsResponseGroup.
func (gs *Groups) Describe(_ time.Time, to rsm.Ticket, id string, version int16) Output {
	return replyNow(to, gs.committedGroup(id).describe(version))
}

func (v groupView) describe(version int16) kmsg.DescribeGroupsResponseGroup {
	r := kmsg.NewDescribeGroupsResponseGroup()
	r.Group = v.id
	c, isClassic := v.membership.(*classicGroup)
	if !v.exists || !isClassic { // other types have their own describe request
		r.State = string(Dead)
		if version >= 6 { // earlier versions report only the state Dead (KIP-1043)
			message := "classic group not found: " + v.id
			r.ErrorCode = int16(errcode.GroupIDNotFound)
			r.ErrorMessage = &message
		}
		return r
	}
	r.State = string(c.state)
	r.ProtocolType = c.protocolType
	stable := c.state == Stable
	if stable {
		r.Protocol = c.protocol
	}
	for _, m := range c.members {
		d := kmsg.NewDescribeGroupsResponseGroupMember()
		d.MemberID = m.id
		d.InstanceID = m.instance
		d.ClientID = m.client.ID
		d.ClientHost = m.client.Host
		d.MemberAssignment = m.assignment
		if stable {
			d.ProtocolMetadata = m.metadata(c.protocol)
		}
		r.Members = append(r.Members, d)
	}
	return r
}

// Filter selects groups by state and type, ignoring case. An empty list matches every group.
type Filter struct {
	States, Types []string
	// WantsDigest, unless it is nil, selects the groups that are listed with a digest of their offsets.
	WantsDigest func(group string) bool
}

// List handles ListGroups, from the committed state. The reply is a []kmsg.ListGroupsResponseGroup
// ordered by group ID.
func (gs *Groups) List(to rsm.Ticket, f Filter) Output {
	matches := func(list []string, value string) bool {
		return len(list) == 0 || slices.ContainsFunc(list, func(w string) bool { return strings.EqualFold(w, value) })
	}
	list := []kmsg.ListGroupsResponseGroup{}
	packer := offsetPacker{groups: gs}
	for _, g := range gs.committedGroups() {
		if g.membership.groupState() == Empty && gs.getOrNew(g.id).offsets.areAllHidden(gs.cluster) {
			continue // it remains only in case its topics are restored
		}
		l := kmsg.NewListGroupsResponseGroup()
		l.Group = g.id
		l.GroupState = string(g.membership.groupState())
		l.GroupType = string(g.membership.groupType())
		l.ProtocolType = g.membership.memberProtocolType()
		if !matches(f.States, l.GroupState) || !matches(f.Types, l.GroupType) {
			continue
		}
		if f.WantsDigest != nil && f.WantsDigest(g.id) {
			l.UnknownTags.Set(wire.OffsetsDigestTag, packer.pack(g.id).Digest())
		}
		list = append(list, l)
	}
	return replyNow(to, list)
}

// Delete deletes an empty group and its offsets, or the delivery state of a share group. The reply
// is an errcode.Code, and may come from a later operation.
func (gs *Groups) Delete(now time.Time, to rsm.Ticket, id string) Output {
	// runOp returns the records and replies that the function adds to op. An unknown ID gets an
	// empty group, which is not visible.
	return gs.runOp(gs.getOrNew(id), now, func(op *groupOp) {
		switch {
		case !op.isVisible():
			op.reply(to, errcode.GroupIDNotFound)
		case op.membership().groupState() != Empty:
			op.reply(to, errcode.NonEmptyGroup)
		default:
			op.out.NonAtomic = true // safe to split: the group's tombstone comes last
			for _, tp := range op.offsets.allPartitions() {
				op.appendRecord(&OffsetCommitRecord{ID: op.id, Partition: tp})
			}
			op.membership().writeTombstones(op)
			op.replyAfterShareTasks(to, errcode.None) // waits for the deletion of a share group's state
		}
	})
}

// Counts holds the number of groups in each state and the total number of committed offsets.
type Counts struct {
	ByState   map[State]int // classic groups
	Consumers map[State]int // consumer groups
	Shares    map[State]int // share groups
	Streams   map[State]int // streams groups
	Offsets   int
}

// Count counts the groups, for metrics.
func (gs *Groups) Count() Counts {
	c := Counts{
		ByState:   map[State]int{},
		Consumers: map[State]int{},
		Shares:    map[State]int{},
		Streams:   map[State]int{},
	}
	byType := map[groupType]map[State]int{
		groupTypeClassic:  c.ByState,
		groupTypeConsumer: c.Consumers,
		groupTypeShare:    c.Shares,
		groupTypeStreams:  c.Streams,
	}
	for _, g := range gs.byID { // order does not matter: they are counted
		if !g.isVisible() {
			continue
		}
		m := g.membership()
		byType[m.groupType()][m.groupState()]++
		c.Offsets += len(g.offsets.byPartition)
	}
	return c
}

// Position is a group's committed offset in one partition.
type Position struct {
	Group string
	moldau.TopicPartition
	Next moldau.Offset
}

// IDs returns the IDs of the groups, sorted. It includes those whose deletion is not committed yet.
func (gs *Groups) IDs() (ids []string) {
	for _, g := range gs.committedGroups() {
		ids = append(ids, g.id)
	}
	return ids
}

// AppendPositions appends the committed offsets of the given groups to dst, ordered by topic and
// partition within each. It omits negative offsets, which clients commit to mean that there is none.
// It also omits overdue offsets, so that abandoned groups cause no alerts.
func (gs *Groups) AppendPositions(dst []Position, ids []string) []Position {
	for _, id := range ids {
		stored := gs.committedOffsets(id)
		for _, tp := range stored.committedPartitions() {
			if o, ok := stored.lookUp(gs.cluster, tp); ok && o.Next >= 0 && !o.isOverdue {
				dst = append(dst, Position{id, tp, o.Next})
			}
		}
	}
	return dst
}
