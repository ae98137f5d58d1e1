package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// offsets holds a group's committed offsets.
type offsets struct {
	byPartition map[moldau.TopicPartition]Offset
	pending     map[ident.ProducerID]map[moldau.TopicPartition]Offset // offsets of open transactions
}

// Offset is a committed position in a partition. A broker may hold millions, so the fields that most of
// them lack are behind a pointer.
type Offset struct {
	Next     moldau.Offset // the next offset to consume
	CommitMs int64         // the time of the commit, in Unix milliseconds
	Epoch    ident.LeaderEpoch

	isAdopted    bool           // its record has no topic ID or no firstCount
	isOverdue    bool           // it was kept at the end of its retention, and has no metric
	topic        ident.TopicID  // tells the topic from a later one with its name; zero if unknown
	firstCount   partitionCount // of the topic, at the group's first commit in this partition
	recordOffset moldau.Offset  // position of the commit's record in __consumer_offsets
	extras       *offsetExtras  // immutable; nil if all of them are unset
}

type offsetExtras struct {
	metadata  string
	expiresMs int64   // -1 unless the commit specified a retention time
	earlier   *Offset // in another topic of the same name, which was deleted; or nil
}

// Metadata returns the string that the client has committed with the offset.
func (o Offset) Metadata() string {
	if o.extras == nil {
		return ""
	}
	return o.extras.metadata
}

// Expires returns when the offset expires, or the zero time unless its commit specified a retention
// time.
func (o Offset) Expires() time.Time {
	if o.extras == nil || o.extras.expiresMs < 0 {
		return time.Time{}
	}
	return time.UnixMilli(o.extras.expiresMs)
}

// earlier returns the offset that o has replaced in a deleted topic of the same name, or nil.
func (o Offset) earlier() *Offset {
	if o.extras == nil {
		return nil
	}
	return o.extras.earlier
}

// remove deletes the committed and pending offsets of a partition.
func (o *offsets) remove(tp moldau.TopicPartition) {
	delete(o.byPartition, tp)
	o.dropPending(tp)
}

func (o *offsets) set(tp moldau.TopicPartition, offset Offset) {
	if o.byPartition == nil {
		o.byPartition = map[moldau.TopicPartition]Offset{}
	}
	o.byPartition[tp] = offset
}

// offsetOf converts an offset commit record, which is not a tombstone, at the given log offset.
func (gs *Groups) offsetOf(r *OffsetCommitRecord, at moldau.Offset) Offset {
	v := r.Value
	c := Offset{
		Next:         moldau.Offset(v.Offset),
		Epoch:        ident.LeaderEpoch(v.LeaderEpoch),
		CommitMs:     v.CommitTimestamp,
		isOverdue:    wire.TaggedField(&v.UnknownTags, overdueTag) != nil,
		topic:        v.TopicID,
		firstCount:   r.firstCount,
		recordOffset: at,
	}
	c.adoptTopic(gs.cluster, r.Partition.Topic) // looks up the topic ID if the record has none
	if v.Version < offsetEpochVersion {
		c.Epoch = ident.NoEpoch
	}
	none := offsetExtras{expiresMs: -1}
	extras := offsetExtras{metadata: v.Metadata, expiresMs: -1}
	if v.Version == offsetExpiryVersion && v.ExpireTimestamp >= 0 {
		extras.expiresMs = v.ExpireTimestamp
	}
	if nested := wire.TaggedField(&v.UnknownTags, earlierOffsetTag); nested != nil {
		inner := OffsetCommitRecord{Partition: r.Partition, Value: new(kmsg.OffsetCommitValue)}
		if inner.Value.ReadFrom(nested) == nil {
			extras.earlier = new(gs.offsetOf(&inner, at))
		}
	}
	if extras != none {
		c.extras = new(extras)
	}
	return c
}

// lookUp returns the committed offset in the topic that has the name of tp now.
func (o *offsets) lookUp(im *metadata.Image, tp moldau.TopicPartition) (_ Offset, ok bool) {
	stored, ok := o.byPartition[tp]
	if !ok {
		return Offset{}, false
	}
	return stored.current(im, tp)
}

// writeOffset stores an offset that no client has just committed.
func (op *groupOp) writeOffset(tp moldau.TopicPartition, o Offset) {
	op.appendRecord(&OffsetCommitRecord{ID: op.id, Partition: tp, Value: o.value(), firstCount: o.firstCount})
}

// hasAny reports whether the group has a committed or pending offset.
func (o *offsets) hasAny() bool { return len(o.byPartition) > 0 || len(o.pending) > 0 }

// committedPartitions returns the partitions that have a committed offset, ordered by topic and
// index.
func (o *offsets) committedPartitions() []moldau.TopicPartition {
	list := make([]moldau.TopicPartition, 0, len(o.byPartition))
	for at := range o.byPartition { // order does not matter: they are sorted below
		list = append(list, at)
	}
	slices.SortFunc(list, moldau.TopicPartition.Compare)
	return list
}

// Commit is an OffsetCommit or TxnOffsetCommit request whose topics have been resolved.
type Commit struct {
	Group, Member string
	Instance      *string
	Generation    int32
	Version       int16         // of the request
	Retention     time.Duration // versions 2 to 4 only; negative selects the broker's default
	Transactional bool          // the request is a TxnOffsetCommit
	Offsets       []CommitOffset
}

// supportsKIP848Errors reports whether the client understands GROUP_ID_NOT_FOUND and
// STALE_MEMBER_EPOCH. Older clients get ILLEGAL_GENERATION instead.
func (c *Commit) supportsKIP848Errors() bool {
	if c.Transactional {
		return c.Version >= 6
	}
	return c.Version >= 9
}

// CommitOffset is the offset to commit for one partition.
type CommitOffset struct {
	Partition moldau.TopicPartition
	Topic     ident.TopicID // ID of the partition's topic
	Next      moldau.Offset
	Epoch     ident.LeaderEpoch
	Metadata  string
	// Timestamp is the commit time that the client gave (OffsetCommit v1). It is unset unless
	// positive.
	Timestamp moldau.Timestamp
}

// commitNameBytesMax limits the total size of the group and topic names in the records of one
// commit. A request holds each name once but every record repeats it, so a megabyte could expand to
// gigabytes. The limit allows 100,000 partitions with 160 characters each.
const commitNameBytesMax = 16 << 20

// checkSize rejects a commit that exceeds commitNameBytesMax.
func (c *Commit) checkSize() errcode.Code {
	size := 0
	for i := range c.Offsets {
		size += len(c.Group) + len(c.Offsets[i].Partition.Topic)
		if size > commitNameBytesMax {
			return errcode.InvalidCommitOffsetSize
		}
	}
	return errcode.None
}

// CommitOffsets handles OffsetCommit and TxnOffsetCommit. The reply is a []errcode.Code with one
// code per element of c.Offsets (G-8, G-9).
func (gs *Groups) CommitOffsets(now time.Time, to rsm.Ticket, c *Commit) Output {
	return gs.runOp(gs.getOrNew(c.Group), now, func(op *groupOp) {
		op.out.NonAtomic = true // the records may be split into several batches
		codes := make([]errcode.Code, len(c.Offsets))
		op.out.Records = slices.Grow(op.out.Records, len(c.Offsets))
		// These two slices avoid two allocations per offset.
		records := make([]OffsetCommitRecord, len(c.Offsets))
		values := make([]kmsg.OffsetCommitValue, len(c.Offsets))
		commitErr := cmp.Or(op.membership().validateCommit(op, c), c.checkSize())
		isForPredecessor := op.predecessorCheck(c.Member)
		for i, o := range c.Offsets {
			switch {
			case commitErr != errcode.None:
				codes[i] = commitErr
			case isForPredecessor(o):
				codes[i] = errcode.UnknownTopicOrPartition
			case len(o.Metadata) > op.cfg.OffsetMetadataBytesMax:
				codes[i] = errcode.OffsetMetadataTooLarge
			default:
				before := op.offsets.byPartition[o.Partition]
				values[i] = op.newOffsetValue(c, o, before)
				records[i] = OffsetCommitRecord{
					ID:         op.id,
					Partition:  o.Partition,
					Value:      &values[i],
					firstCount: op.firstPartitionCount(before, o.Topic),
				}
				op.appendRecord(&records[i])
			}
		}
		op.reply(to, codes)
	})
}

func (op *groupOp) newOffsetValue(c *Commit, o CommitOffset, before Offset) kmsg.OffsetCommitValue {
	v := kmsg.NewOffsetCommitValue()
	v.Version = offsetValueVersion
	v.TopicID = o.Topic
	v.Offset = int64(o.Next)
	v.LeaderEpoch = int32(o.Epoch)
	v.Metadata = o.Metadata
	v.CommitTimestamp = op.now.UnixMilli()
	if o.Timestamp > 0 {
		// An offset with a future timestamp would outlive its retention.
		v.CommitTimestamp = min(v.CommitTimestamp, int64(o.Timestamp))
	}
	earlier := before.restorable(op.cluster)
	if op.cluster.DeletedTopic(o.Topic) != nil {
		if live, ok := before.current(op.cluster, o.Partition); ok {
			earlier = append(earlier, live) // a restore has replaced the topic of this commit meanwhile
		}
	}
	nestOffsets(&v, earlier)
	if c.Retention >= 0 && len(earlier) == 0 {
		// Only this old version of the record has an expiry time. It has no leader epoch and no tags.
		v.Version = offsetExpiryVersion
		v.LeaderEpoch = -1
		v.ExpireTimestamp = op.now.Add(c.Retention).UnixMilli()
	}
	return v
}

// validateCommit checks the sender's membership; the partitions do not matter in a classic group. A
// valid non-transactional commit also renews the member's session.
func (c *classicGroup) validateCommit(op *groupOp, commit *Commit) errcode.Code {
	return op.classicOp().checkCommit(commit)
}

func (op classicOp) checkCommit(c *Commit) errcode.Code {
	if !op.isVisible() { // the group does not exist
		switch {
		case c.Generation < 0:
			return errcode.None // creates a group that only stores offsets
		case c.supportsKIP848Errors():
			return errcode.GroupIDNotFound
		}
		return errcode.IllegalGeneration
	}
	if c.Transactional {
		return op.checkTxnCommit(c)
	}
	// A negative generation marks a sender outside the group, such as an admin client.
	if c.Generation < 0 && op.state == Empty {
		return errcode.None
	}
	if c.Generation < 0 && c.Member == "" && c.Instance == nil {
		return errcode.UnknownMemberID // only members may commit to a non-empty group
	}
	m, code := op.validateMember(c.Member, c.Instance)
	switch {
	case code != errcode.None:
		return code
	case c.Generation != op.generation:
		return errcode.IllegalGeneration
	case op.state == Completing:
		return errcode.RebalanceInProgress
	}
	m.renewSession(op.now)
	return errcode.None
}

// Fetch is an OffsetFetch request for one group. All selects every committed offset instead of
// Partitions.
type Fetch struct {
	Group      string
	All        bool
	Stable     bool // reject offsets that an open transaction may replace (KIP-447)
	Partitions []moldau.TopicPartition
	// Member and Epoch identify the sender in a consumer group (KIP-848). They are nil and -1 if
	// the request omits them.
	Member *string
	Epoch  int32
	// ProveLeadership holds the reply to a stable fetch until a new record is committed. A deposed
	// coordinator, whose offsets may be outdated, cannot commit one.
	ProveLeadership bool
}

// leadershipProof returns a record that changes nothing: the tombstone of an offset that cannot exist.
func leadershipProof() OffsetCommitRecord {
	return OffsetCommitRecord{Partition: moldau.TopicPartition{Partition: -1}}
}

// FetchResult is the reply to a [Fetch]. If Code is errcode.None, Offsets and Codes are parallel to
// Partitions, and Next is -1 for a partition without an offset.
type FetchResult struct {
	Code       errcode.Code
	Partitions []moldau.TopicPartition
	Offsets    []Offset
	Codes      []errcode.Code
}

// FetchOffsets handles OffsetFetch for one group. The reply is a [FetchResult]. An unknown group is
// treated as having no offsets. A stable fetch waits for the group's records, and any other returns
// the committed state at once.
func (gs *Groups) FetchOffsets(_ time.Time, to rsm.Ticket, f *Fetch) Output {
	if !f.Stable {
		return replyNow(to, gs.fetch(f, gs.committedGroup(f.Group), gs.committedOffsets(f.Group)))
	}
	g := gs.getOrNew(f.Group)
	// The reply waits until the group's latest record is committed.
	out := Output{After: g.lastRecord, Replies: []rsm.Reply{{To: to, Response: gs.fetch(f, g.view(), g.offsets)}}}
	if f.ProveLeadership {
		proof := leadershipProof()
		out.Records = []Record{&proof}
		out.ProofOnly = true // while the log accepts no records, the proof is dropped and the fetch fails
	}
	return out
}

func (gs *Groups) fetch(f *Fetch, g groupView, stored offsets) FetchResult {
	if code := g.membership.validateFetch(f); code != errcode.None {
		return FetchResult{Code: code}
	}
	r := FetchResult{Partitions: f.Partitions}
	if f.All {
		r.Partitions = stored.currentPartitions(gs.cluster)
	}
	// Most fetches find all their offsets, and so need no pass over those of the group.
	var added addedPartitions
	hasSearched := false
	fresh := newTopics{cluster: gs.cluster, members: g.membership}
	for _, tp := range r.Partitions {
		o, ok := stored.lookUp(gs.cluster, tp)
		if !ok && !hasSearched {
			added = stored.addedPartitions(gs.cluster, nil /* ignored */)
			hasSearched = true
		}
		if !ok && (added.contains(tp) || fresh.contains(tp)) {
			o, ok = startOffset(), true
		}
		code := errcode.None
		if f.Stable && stored.hasPending(tp) {
			ok = false
			code = errcode.UnstableOffsetCommit
		}
		if !ok {
			o = Offset{Next: -1, Epoch: ident.NoEpoch}
		}
		r.Offsets = append(r.Offsets, o)
		r.Codes = append(r.Codes, code)
	}
	return r
}

// DeleteOffsetsResult is the reply to DeleteOffsets: either a group-level error in Code, or one
// code per partition in Codes.
type DeleteOffsetsResult struct {
	Code  errcode.Code
	Codes []errcode.Code
}

// DeleteOffsets handles OffsetDelete for one group. It rejects partitions of subscribed topics, and
// all partitions if the subscriptions cannot be decoded.
func (gs *Groups) DeleteOffsets(now time.Time, to rsm.Ticket, id string, partitions []moldau.TopicPartition) Output {
	return gs.runOp(gs.getOrNew(id), now, func(op *groupOp) {
		subscribed, isComplete := op.membership().subscribedTopics()
		protocol := op.membership().memberProtocolType()
		switch {
		case !op.isVisible() || op.shareGroup() != nil:
			op.reply(to, DeleteOffsetsResult{Code: errcode.GroupIDNotFound})
			return
		case op.membership().groupState() == Empty:
			subscribed, isComplete = nil, true
		case protocol != consumerProtocolType && op.streamsGroup() == nil:
			op.reply(to, DeleteOffsetsResult{Code: errcode.NonEmptyGroup})
			return
		}
		op.out.NonAtomic = true
		codes := make([]errcode.Code, len(partitions))
		var deleted []moldau.TopicPartition
		for i, tp := range partitions {
			if !isComplete || slices.Contains(subscribed, tp.Topic) {
				codes[i] = errcode.GroupSubscribedToTopic
			} else {
				deleted = append(deleted, tp)
			}
		}
		op.deleteOffsets(deleted)
		op.reply(to, DeleteOffsetsResult{Codes: codes})
	})
}

// consumerProtocolType is the protocol type that consumers use. The member metadata of other
// protocol types is opaque to the coordinator.
const consumerProtocolType = "consumer"

// subscribedTopics returns the sorted topics of all members. isComplete is false if a subscription
// cannot be decoded, so that the list may be incomplete.
func (c *classicGroup) subscribedTopics() (topics []string, isComplete bool) {
	isComplete = c.protocolType == consumerProtocolType
	for _, m := range c.members {
		for _, p := range m.protocols {
			var subscription kmsg.ConsumerMemberMetadata
			if !isComplete || subscription.ReadFrom(p.metadata) != nil {
				isComplete = false
				continue
			}
			topics = append(topics, subscription.Topics...)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics), isComplete
}
