package failover

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// ErrBehind means that the mirror has not copied all records of a candidate yet. After any other error of
// a Candidate, the mirror needs a new snapshot.
var ErrBehind = errors.New("the mirror is behind the snapshot")

// Positions holds what the leaders of the mirror's partitions have reported.
type Positions map[moldau.TopicPartition]wire.MirrorPartitionStatus

// of returns the report of the leader that a partition has in t.
func (ps Positions) of(t *metadata.Topic, index int) (wire.MirrorPartitionStatus, error) {
	p, ok := ps[partitionName(t, index)]
	if !ok || p.LeaderEpoch != t.Partitions[index].LeaderEpoch {
		return p, fmt.Errorf("%v has no leader that responds", partitionName(t, index))
	}
	return p, nil
}

// Candidate is a snapshot of the source that the mirror has not committed yet. A snapshot is a set
// of offsets at which the topics are consistent, and to which a failover can return. The steps are
// Reached, Confirm, and then sending Change to the controller.
type Candidate struct {
	// Change commits the snapshot.
	Change wire.MirrorChange

	source map[string]staterecord.TopicSnapshot // the topics, with the source's IDs and leader epochs
	image  *metadata.Image
	before Positions
}

// NewCandidate relates a snapshot to the topics of a mirror. The metadata im, the positions before and the
// time takenAt must all be from before the snapshot was requested.
func NewCandidate(
	im *metadata.Image, mirror string, before Positions, takenAt time.Time, s *Snapshot,
) (*Candidate, error) {
	c := &Candidate{source: s.Topics, image: im, before: before}
	record := &staterecord.MirrorSnapshot{
		Mirror:  mirror,
		Number:  im.NextSnapshotNumber(mirror), // the change fails if another snapshot is committed first
		TakenMs: takenAt.Add(-s.Age).UnixMilli(),
	}
	c.Change = wire.MirrorChange{Op: wire.CommitMirrorSnapshot, Mirror: mirror, Snapshot: record}
	included := map[string]staterecord.TopicSnapshot{}
	var limited []string // the included topics that an earlier snapshot has limited
	for _, name := range slices.Sorted(maps.Keys(s.Topics)) {
		t := im.Topic(name)
		if t == nil || t.Mirror == nil || t.Mirror.Mirror != mirror {
			return nil, fmt.Errorf("the topic %q of the source is not mirrored", name)
		}
		if !t.Mirror.ReadOnly() { // its clients have moved to this cluster
			continue
		}
		if s.Topics[name].TopicID != t.Mirror.SourceTopicID { // the source has recreated it
			continue
		}
		topic, err := localTopic(t, s.Topics[name], before)
		if err != nil {
			return nil, err
		}
		included[name] = topic
		record.Topics = append(record.Topics, name)
		if t.Mirror.Snapshot != nil {
			limited = append(limited, name)
		}
		c.Change.TopicSnapshots = append(c.Change.TopicSnapshots, topic)
	}
	// The mirror compacts a topic only up to its last snapshot. A topic that is in none yet may
	// have lost records to later ones of their keys, so no failover returns to its first
	// snapshot. That one is provisional: it only holds back compaction, so that the next is
	// usable. If the other topics have had a snapshot, this one is usable for them.
	if len(limited) > 0 {
		record.Topics = limited
	} else {
		record.Provisional = len(record.Topics) > 0
	}
	for t := range im.MirrorTopics(mirror) {
		if _, ok := included[t.Name]; !ok {
			c.Change.DeletedTopics = append(c.Change.DeletedTopics, t.ID)
		}
	}
	groups := clampToSnapshot(localGroups(im, mirror, s.Groups), included)
	c.Change.GroupSnapshots = changedGroups(im, mirror, groups)
	if err := checkSize(c.Change.GroupSnapshots); err != nil {
		return nil, err
	}
	return c, nil
}

// localGroups returns the groups that the mirror selects, with the local topic IDs in the metadata of their
// offsets. A source that is a mirror itself passes on all its groups.
func localGroups(
	im *metadata.Image, mirror string, source []staterecord.GroupSnapshot,
) (local []staterecord.GroupSnapshot) {
	groups, _ := mirrortask.NewFilter(im.Mirror(mirror).Groups) // the controller has checked the patterns
	translator := mirrortask.NewTranslator(im)
	for _, g := range source {
		if groups.Matches(g.Group) {
			g.Offsets = translator.Offsets(g.Offsets)
			local = append(local, g)
		}
	}
	return local
}

// changedGroups returns the groups that differ from the last snapshot. Those that are gone have no offsets.
func changedGroups(
	im *metadata.Image, mirror string, groups []staterecord.GroupSnapshot,
) (changed []staterecord.GroupSnapshot) {
	gone := map[string]*staterecord.GroupSnapshot{}
	for last := range im.GroupSnapshots(mirror) {
		gone[last.Group] = last
	}
	for _, g := range groups {
		last := gone[g.Group]
		delete(gone, g.Group)
		if last == nil || last.IsQueue != g.IsQueue || last.Offsets != g.Offsets {
			changed = append(changed, g)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		changed = append(changed, staterecord.GroupSnapshot{Group: name})
	}
	return changed
}

// changedBytesMax limits the groups that change from one snapshot to the next. They must fit into one
// entry of the metadata log, together with the partitions.
const changedBytesMax = 24 << 20

// ErrTooManyOffsets means that a snapshot exceeds changedBytesMax, as the next one will too.
var ErrTooManyOffsets = errors.New("too many new offsets")

func checkSize(changed []staterecord.GroupSnapshot) error {
	const recordOverhead = 32
	size := 0
	for _, g := range changed {
		size += recordOverhead + len(g.Group) + g.Offsets.Bytes()
	}
	if size > changedBytesMax {
		return fmt.Errorf("%w: those of %d groups exceed the %d MiB that a snapshot can add; "+
			"select fewer groups with moldau mirror alter --groups",
			ErrTooManyOffsets, len(changed), changedBytesMax>>20)
	}
	return nil
}

// localTopic returns source with the ID and the leader epochs of its copy t.
func localTopic(
	t *metadata.Topic, source staterecord.TopicSnapshot, before Positions,
) (staterecord.TopicSnapshot, error) {
	topic := staterecord.TopicSnapshot{TopicID: t.ID, Partitions: slices.Clone(source.Partitions)}
	if len(source.Partitions) > len(t.Partitions) {
		return topic, fmt.Errorf("the new partitions of the topic %q are not mirrored yet", t.Name)
	}
	for i := range topic.Partitions {
		p, err := before.of(t, i)
		if err != nil {
			return topic, err
		}
		topic.Partitions[i].Epoch = p.LeaderEpoch
		// Before a mirror was reversed, this cluster applied the retention by itself. It may have
		// deleted records that the source still has in its other segments.
		expired := min(p.LogStart, t.Mirror.CommonEnd(int32(i)))
		topic.Partitions[i].Start = max(topic.Partitions[i].Start, expired)
	}
	return topic, nil
}

// Reached returns nil if the partitions have committed all records of the snapshot, and still have them.
func (c *Candidate) Reached(current Positions) error {
	var behind error
	for _, topic := range c.Change.TopicSnapshots {
		t := c.image.TopicByID(topic.TopicID)
		for i, s := range topic.Partitions {
			name := partitionName(t, i)
			p, err := current.of(t, i)
			// Without a new response, the log may hold records that the source has lost and replaced.
			isCompared := p.LastContact.After(c.before[name].LastContact)
			switch {
			case err != nil:
				return err
			case p.Stopped != "":
				return fmt.Errorf("%v has stopped: %s", name, p.Stopped)
			case t.Mirror.Snapshot == nil && p.HighWatermark >= s.End: // no failover returns to it
			case p.LogStart > s.Start && s.End > s.Start:
				return fmt.Errorf("the source deleted records of %v before they were copied", name)
			// LastGap is when the leader last copied offsets whose records the source had removed.
			case !p.LastGap.Equal(c.before[name].LastGap) && c.before[name].HighWatermark < s.End:
				// The source may have removed a record because of one that follows the snapshot. A
				// failover would leave the key with neither.
				return fmt.Errorf("the source compacted records of %v before they were copied", name)
			case behind == nil && (p.HighWatermark < s.End || !isCompared):
				behind = fmt.Errorf("%w: %v has reached offset %d of %d", ErrBehind, name, p.HighWatermark, s.End)
			}
		}
	}
	return behind
}

// Confirm returns nil if the source's partitions still have the leader epochs of the snapshot. A new leader
// may have lost records, and the mirror would have copied others at their offsets. epochs must be from
// after Reached for the snapshot to be committed.
func (c *Candidate) Confirm(epochs map[ident.TopicID][]ident.LeaderEpoch) error {
	for _, local := range c.Change.TopicSnapshots {
		name := c.image.TopicByID(local.TopicID).Name
		topic := c.source[name]
		for i, p := range topic.Partitions {
			if current := epochs[topic.TopicID]; i >= len(current) || current[i] != p.Epoch {
				return fmt.Errorf("a leader of the topic %q in the source changed after the snapshot", name)
			}
		}
	}
	return nil
}
