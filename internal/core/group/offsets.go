package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// offsets is what a group has committed.
type offsets struct {
	byPartition map[moldau.TopicPartition]Offset
	pending     map[moldau.ProducerID]map[moldau.TopicPartition]Offset // by the transaction with whose end they count
}

// Offset is a committed position in a partition.
type Offset struct {
	Next       moldau.Offset // the record that the group reads next
	Epoch      moldau.LeaderEpoch
	Metadata   string
	CommitTime time.Time // of the commit
	Expires    time.Time // where the commit came with a retention time of its own; else zero

	recordOffset moldau.Offset // where its record is
}

func (o *offsets) replay(tp moldau.TopicPartition, v *kmsg.OffsetCommitValue, record moldau.Offset) {
	if v == nil {
		delete(o.byPartition, tp)
		o.dropPending(tp)
		return
	}
	o.set(tp, offsetOf(v, record))
}

func (o *offsets) set(tp moldau.TopicPartition, c Offset) {
	if o.byPartition == nil {
		o.byPartition = map[moldau.TopicPartition]Offset{}
	}
	o.byPartition[tp] = c
}

// offsetOf is what a record says.
func offsetOf(v *kmsg.OffsetCommitValue, record moldau.Offset) Offset {
	c := Offset{recordOffset: record, Next: moldau.Offset(v.Offset), Epoch: moldau.LeaderEpoch(v.LeaderEpoch), Metadata: v.Metadata, CommitTime: time.UnixMilli(v.CommitTimestamp)}
	if v.Version < offsetValueVersion {
		c.Epoch = moldau.NoEpoch // which older values cannot say
	}
	if v.Version == offsetExpiryVersion && v.ExpireTimestamp >= 0 {
		c.Expires = time.UnixMilli(v.ExpireTimestamp)
	}
	return c
}

// hasAny reports whether there is an offset, or one that may come to count.
func (o *offsets) hasAny() bool { return len(o.byPartition) > 0 || len(o.pending) > 0 }

// hasTopic reports whether there is an offset in the topic, or one that may come to count.
func (o *offsets) hasTopic(topic string) bool {
	return slices.ContainsFunc(o.allPartitions(), func(at moldau.TopicPartition) bool { return at.Topic == topic })
}

// committedPartitions lists the partitions by topic and number.
func (o *offsets) committedPartitions() []moldau.TopicPartition {
	list := make([]moldau.TopicPartition, 0, len(o.byPartition))
	for at := range o.byPartition { // order does not matter: they are sorted below
		list = append(list, at)
	}
	slices.SortFunc(list, comparePartitions)
	return list
}

func comparePartitions(a, b moldau.TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// Commit is an OffsetCommit whose topics were resolved.
type Commit struct {
	Group, Member string
	Instance      *string
	Generation    int32
	Version       int16         // of the request
	Retention     time.Duration // of these offsets alone (versions 2 to 4); negative: as the broker has it
	Transactional bool          // a transaction (TxnOffsetCommit)
	Offsets       []CommitOffset
}

// acceptsGroupErrors reports whether the client understands GROUP_ID_NOT_FOUND and
// STALE_MEMBER_EPOCH. Older clients get ILLEGAL_GENERATION instead.
func (c *Commit) acceptsGroupErrors() bool {
	if c.Transactional {
		return c.Version >= 6
	}
	return c.Version >= 9
}

// CommitOffset is one position in a Commit.
type CommitOffset struct {
	Partition moldau.TopicPartition
	Topic     moldau.TopicID // of At
	Next      moldau.Offset
	Epoch     moldau.LeaderEpoch
	Metadata  string
	// Timestamp is the commit time that the client gave (OffsetCommit v1). It is unset unless positive.
	Timestamp moldau.Timestamp
}

// commitNameBytesMax bounds the names in the records of one commit. A request has those of group and topic once and each record has them
// again, so that a megabyte could become gigabytes. It is enough for 100,000 partitions with 160 characters.
const commitNameBytesMax = 16 << 20

// checkSize refuses a commit whose records would be out of all proportion.
func (c *Commit) checkSize() moldau.Code {
	size := 0
	for i := range c.Offsets {
		if size += len(c.Group) + len(c.Offsets[i].Partition.Topic); size > commitNameBytesMax {
			return moldau.InvalidCommitOffsetSize
		}
	}
	return moldau.None
}

// CommitOffsets takes positions. The reply is a code for each, a []moldau.Code (G-8, G-9).
func (s *Groups) CommitOffsets(now time.Time, to rsm.Ticket, c *Commit) Output {
	return s.runOp(s.getOrNew(c.Group), now, func(t *groupOp) {
		t.out.NonAtomic = true
		codes := make([]moldau.Code, len(c.Offsets))
		t.out.Records = slices.Grow(t.out.Records, len(c.Offsets))
		records, values := make([]OffsetCommitRecord, len(c.Offsets)), make([]kmsg.OffsetCommitValue, len(c.Offsets)) // not two allocations for each
		commitErr := cmp.Or(t.membership().validateCommit(t, c), c.checkSize())
		for i, o := range c.Offsets {
			switch {
			case commitErr != moldau.None:
				codes[i] = commitErr
			case len(o.Metadata) > t.cfg.OffsetMetadataBytesMax:
				codes[i] = moldau.OffsetMetadataTooLarge
			default:
				values[i] = t.newOffsetValue(c, o)
				records[i] = OffsetCommitRecord{ID: t.id, Partition: o.Partition, Value: &values[i]}
				t.appendRecord(&records[i])
			}
		}
		t.reply(to, codes)
	})
}

func (t *groupOp) newOffsetValue(c *Commit, o CommitOffset) kmsg.OffsetCommitValue {
	v := kmsg.NewOffsetCommitValue()
	v.Version = offsetValueVersion
	v.Offset, v.LeaderEpoch, v.Metadata, v.CommitTimestamp = int64(o.Next), int32(o.Epoch), o.Metadata, t.now.UnixMilli()
	if o.Timestamp > 0 {
		// An offset with a future timestamp would look newer than the deletion of its topic and
		// survive it; see deleteExpiredOffsets.
		v.CommitTimestamp = min(v.CommitTimestamp, int64(o.Timestamp))
	}
	if c.Retention >= 0 {
		v.Version, v.LeaderEpoch, v.ExpireTimestamp = offsetExpiryVersion, -1, t.now.Add(c.Retention).UnixMilli()
	}
	return v
}

// validateCommit takes a commit for a sign of life. Which offsets there are makes no difference.
func (c *classicGroup) validateCommit(t *groupOp, commit *Commit) moldau.Code {
	return t.classicOp().checkCommit(commit)
}

func (t classicOp) checkCommit(c *Commit) moldau.Code {
	if !t.group.exists() {
		switch {
		case c.Generation < 0:
			return moldau.None // a group of offsets alone begins
		case c.acceptsGroupErrors():
			return moldau.GroupIDNotFound
		}
		return moldau.IllegalGeneration
	}
	if c.Transactional {
		return t.checkTxnCommit(c)
	}
	if c.Generation < 0 && t.state == Empty {
		return moldau.None
	}
	if c.Generation < 0 && c.Member == "" && c.Instance == nil {
		return moldau.UnknownMemberID // only members commit for a group that has some
	}
	m, code := t.validateMember(c.Member, c.Instance)
	switch {
	case code != moldau.None:
		return code
	case c.Generation != t.generation:
		return moldau.IllegalGeneration
	case t.state == Completing:
		return moldau.RebalanceInProgress
	}
	m.renewSession(t.now)
	return moldau.None
}

// Fetch is an OffsetFetch for one group: the offsets of Partitions, or all.
type Fetch struct {
	Group      string
	All        bool
	Stable     bool // no offset that an open transaction may replace (KIP-447)
	Partitions []moldau.TopicPartition
	// Member and Epoch are who asks, for groups of consumers (KIP-848); nil and -1 where nobody says.
	Member *string
	Epoch  int32
}

// FetchResult is the reply to a Fetch: a code for all, or an Offset and a code for each partition, Next -1 where there is none.
type FetchResult struct {
	Code       moldau.Code
	Partitions []moldau.TopicPartition
	Offsets    []Offset
	Codes      []moldau.Code
}

// FetchOffsets is OffsetFetch for one group. A group that is not there has committed nothing.
func (s *Groups) FetchOffsets(now time.Time, to rsm.Ticket, f *Fetch) Output {
	return s.runOp(s.getOrNew(f.Group), now, func(t *groupOp) {
		if code := t.membership().validateFetch(f); code != moldau.None {
			t.reply(to, FetchResult{Code: code})
			return
		}
		r := FetchResult{Partitions: f.Partitions}
		if f.All {
			r.Partitions = t.offsets.committedPartitions()
		}
		for _, tp := range r.Partitions {
			o, ok := t.offsets.byPartition[tp]
			code := moldau.None
			if f.Stable && t.offsets.hasPending(tp) {
				ok, code = false, moldau.UnstableOffsetCommit
			}
			if !ok {
				o = Offset{Next: -1, Epoch: moldau.NoEpoch}
			}
			r.Offsets, r.Codes = append(r.Offsets, o), append(r.Codes, code)
		}
		t.reply(to, r)
	})
}

// DeleteOffsetsResult is the reply to DeleteOffsets: one code for all, or one for each partition.
type DeleteOffsetsResult struct {
	Code  moldau.Code
	Codes []moldau.Code
}

// DeleteOffsets is OffsetDelete for one group. Offsets in topics that members subscribe to stay; where it cannot be told what
// they subscribe to, all do.
func (s *Groups) DeleteOffsets(now time.Time, to rsm.Ticket, id string, partitions []moldau.TopicPartition) Output {
	return s.runOp(s.getOrNew(id), now, func(t *groupOp) {
		subscribed, all := t.membership().subscribedTopics()
		_, protocol := t.membership().types()
		switch {
		case !t.exists():
			t.reply(to, DeleteOffsetsResult{Code: moldau.GroupIDNotFound})
			return
		case t.membership().groupState() == Empty:
			subscribed, all = nil, true
		case protocol != consumerProtocolType:
			t.reply(to, DeleteOffsetsResult{Code: moldau.NonEmptyGroup})
			return
		}
		t.out.NonAtomic = true
		codes, deleted := make([]moldau.Code, len(partitions)), map[moldau.TopicPartition]bool{}
		for i, tp := range partitions {
			if _, known := t.offsets.byPartition[tp]; !all || slices.Contains(subscribed, tp.Topic) {
				codes[i] = moldau.GroupSubscribedToTopic
			} else if !deleted[tp] && (known || t.offsets.hasPending(tp)) {
				deleted[tp] = true
				t.appendRecord(&OffsetCommitRecord{ID: t.id, Partition: tp})
			}
		}
		t.reply(to, DeleteOffsetsResult{Codes: codes})
	})
}

// consumerProtocolType is the protocol type of consumers; others have subscriptions that mean nothing here.
const consumerProtocolType = "consumer"

func (c *classicGroup) subscribedTopics() (topics []string, all bool) {
	all = c.protocolType == consumerProtocolType
	for _, m := range c.members {
		for _, p := range m.protocols {
			var s kmsg.ConsumerMemberMetadata
			if !all || s.ReadFrom(p.metadata) != nil {
				all = false
				continue
			}
			topics = append(topics, s.Topics...)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics), all
}

func (c *classicGroup) topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool) {
	subscribed, known := c.subscribedTopics()
	return func(topic string) (time.Time, bool) {
		switch {
		case c.protocolType == "": // nobody ever joined
			return time.Time{}, true
		case c.state == Empty:
			return emptied, true
		}
		return time.Time{}, c.state == Stable && known && !slices.Contains(subscribed, topic)
	}
}

// expiryFunc returns a function that tells when an offset of the group is not kept any longer; false while it is needed (G-8).
func (g *group) expiryFunc(retention time.Duration) func(moldau.TopicPartition, Offset) (time.Time, bool) {
	usage := g.membership().topicUsage(g.emptySince)
	return func(tp moldau.TopicPartition, o Offset) (time.Time, bool) {
		if g.offsets.hasPending(tp) { // what an open transaction has to say of it comes first
			return time.Time{}, false
		}
		if !o.Expires.IsZero() {
			return o.Expires, true
		}
		since, unused := usage(tp.Topic)
		return later(since, o.CommitTime).Add(retention), unused
	}
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// isPersistedAndEmpty reports whether there is a record of the group, and nobody in it.
func (g *group) isPersistedAndEmpty() bool {
	m := g.membership()
	return m.groupState() == Empty && m.isPersisted()
}

// earliestExpiry is the earliest time at which an offset of the group, or the group itself, is not needed any longer.
func (g *group) earliestExpiry(retention time.Duration) (first time.Time, ok bool) {
	if !g.offsets.hasAny() && g.isPersistedAndEmpty() {
		return g.emptySince, true
	}
	expires := g.expiryFunc(retention)
	for tp, o := range g.offsets.byPartition { // order does not matter: the earliest is looked for
		if e, canExpire := expires(tp, o); canExpire && (!ok || e.Before(first)) {
			first, ok = e, true
		}
	}
	return first, ok
}

// deleteExpiredOffsets forgets the offsets that are not needed any longer or whose topic is gone, and the group with the last of
// them.
func (t *groupOp) deleteExpiredOffsets() {
	expires := t.expiryFunc(t.cfg.OffsetRetention)
	all := t.offsets.allPartitions()
	remaining := len(all)
	for _, tp := range all {
		e, canExpire := expires(tp, t.offsets.byPartition[tp])
		deletedAt, topicDeleted := t.deletedTopics[tp.Topic]
		if canExpire && !t.now.Before(e) || topicDeleted && !t.offsets.lastCommitTime(tp).After(deletedAt) {
			t.appendRecord(&OffsetCommitRecord{ID: t.id, Partition: tp})
			remaining--
		}
	}
	t.deletedTopics = nil
	if remaining == 0 && t.isPersistedAndEmpty() && len(t.classicGroup.pendingMembers) == 0 {
		t.membership().writeTombstones(t)
	}
}

// OnTopicDeleted notes that a topic was deleted: the offsets in it from before go, group by group, with the ticks that follow. Another topic
// may have its name by now. The reply is moldau.None.
func (s *Groups) OnTopicDeleted(now time.Time, to rsm.Ticket, topic string, deleted time.Time) Output {
	for _, g := range s.sorted() {
		if g.offsets.hasTopic(topic) {
			s.scheduleTopicCleanup(g, topic, deleted, now)
		}
	}
	return Output{After: noOffset, Replies: []rsm.Reply{{To: to, Response: moldau.None}}}
}

// scheduleTopicCleanup has a group forget its offsets in a topic with the next tick.
func (s *Groups) scheduleTopicCleanup(g *group, topic string, deleted, now time.Time) {
	if g.deletedTopics == nil {
		g.deletedTopics = map[string]time.Time{}
	}
	g.deletedTopics[topic], g.sweepAt = deleted, now
	s.timers.Schedule(g)
}
