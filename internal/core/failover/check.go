package failover

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A mirror copies topics from another cluster. Its snapshot is a set of offsets at which no
// transaction is copied only in part. A consistent failover truncates the topics to these offsets.

// StaleAfter is the age from which a snapshot causes a warning. A failover loses everything after it, and
// the mirror neither compacts nor deletes those records.
const StaleAfter = time.Minute

// ErrNoSnapshot means that a mirror has not committed a snapshot to which it could fail over.
var ErrNoSnapshot = errors.New("the mirror has no snapshot yet")

// JoiningError names the topics that have joined a mirror with records of their own, and that its
// snapshot does not cover yet. The other topics can return to the snapshot without them.
type JoiningError struct{ Topics []string }

func (e *JoiningError) Error() string {
	return fmt.Sprintf("the snapshot does not cover %s yet", strings.Join(e.Topics, ", "))
}

// JoiningTopics returns the topics that were selected again or reversed, and that the usable snapshot
// of their mirror does not list yet.
func JoiningTopics(im *metadata.Image, mirror string) (names []string) {
	for t := range im.MirrorTopics(mirror) {
		if isJoining(t, im.MirrorSnapshot(mirror)) {
			names = append(names, t.Name)
		}
	}
	return names
}

func isJoining(t *metadata.Topic, s *staterecord.MirrorSnapshot) bool {
	m := t.Mirror
	isFollowed := m.ReadOnly() && !m.Failover && m.Stopped == ""
	isNew := m.Snapshot != nil && len(m.Snapshot.Partitions) == 0 // a failover empties it
	return s != nil && isFollowed && !isNew && !slices.Contains(s.Topics, t.Name)
}

// Check returns nil if a failover of topics to the last snapshot of a mirror is consistent, and otherwise
// the reason. It applies both before the failover and after the leaders have truncated their logs.
func Check(im *metadata.Image, mirror string, topics []string, current Positions) error {
	s := im.MirrorSnapshot(mirror)
	// The first snapshot of a topic is provisional: the mirror may have compacted its records
	// because of later ones. It holds back compaction from then on, so that the next one is usable.
	if s == nil || s.Provisional {
		return ErrNoSnapshot
	}
	for t := range im.MirrorTopics(mirror) {
		if t.Mirror.ReadOnly() && !slices.Contains(topics, t.Name) {
			return fmt.Errorf("it leaves out the topic %q, which may share transactions with the others", t.Name)
		}
	}
	for _, name := range s.Topics {
		t := im.Topic(name)
		// A topic is ReadOnly until it is promoted. The mirror Copies it only until its promotion
		// or failover begins. A topic that is deleted and copied again from the start has no
		// Snapshot, nor has one whose failover keeps all records.
		switch {
		case t == nil || t.Mirror == nil || t.Mirror.Mirror != mirror:
			return fmt.Errorf("the topic %q was deleted after the snapshot", name)
		case t.Mirror.Snapshot == nil && t.Mirror.Copies():
			return fmt.Errorf("the topic %q was copied anew after the snapshot", name)
		case t.Mirror.Snapshot == nil || !t.Mirror.ReadOnly():
			return fmt.Errorf("the topic %q was switched over separately after the snapshot", name)
		}
		// The mirror always sets the source's cleanup.policy on the topic, so no default applies.
		policy := im.Config(metadata.Resource{Type: staterecord.TopicResource, Name: name})["cleanup.policy"]
		for i, p := range t.Mirror.Snapshot.Partitions {
			if err := checkPartition(t, i, p, current, strings.Contains(policy, "compact")); err != nil {
				return err
			}
		}
	}
	if joining := JoiningTopics(im, mirror); len(joining) > 0 {
		return &JoiningError{Topics: joining}
	}
	return nil
}

func checkPartition(
	t *metadata.Topic, index int, s staterecord.PartitionSnapshot, current Positions, isCompacted bool,
) error {
	name := partitionName(t, index)
	p, err := current.of(t, index)
	// IntactEnd counts only the records that were copied up to the snapshot's leader epoch, and
	// CopiedEnd also those of later epochs. Records that were lost and copied again may be fewer
	// than before. The source may have deleted some since, or compacted them because of records
	// that follow the snapshot.
	wasCopiedAgain := p.IntactEnd < s.End
	// The mirror skips the offsets that the source has deleted before they were copied.
	hasSkipped := slices.ContainsFunc(p.Skipped, func(r staterecord.OffsetRange) bool {
		return r.Start < s.End && r.End > s.Start
	})
	switch {
	case err != nil:
		return err
	case s.End == s.Start: // there is nothing to lose
	case p.CopiedEnd < s.End:
		return fmt.Errorf("%v has lost the offsets %d to %d of the snapshot", name, p.CopiedEnd, s.End-1)
	case p.LogStart > s.Start:
		return fmt.Errorf("%v no longer has the offsets of the snapshot below %d", name, p.LogStart)
	case wasCopiedAgain && (isCompacted || hasSkipped):
		return fmt.Errorf("%v has lost records of the snapshot, and may not have copied all of them again", name)
	}
	return nil
}

// LosesMuch reports whether the mirror may have copied for longer than StaleAfter since the snapshot, so that
// a failover to it needs consent. A new leader does not know the last contact with the source.
func LosesMuch(s *staterecord.MirrorSnapshot, positions Positions, now time.Time) bool {
	var lastContact time.Time
	for _, p := range positions { // order does not matter: this computes a maximum
		if p.LastContact.After(lastContact) {
			lastContact = p.LastContact
		}
	}
	if lastContact.IsZero() {
		lastContact = now
	}
	return lastContact.Sub(time.UnixMilli(s.TakenMs)) > StaleAfter
}

// LaterRecords returns the number of copied offsets that a failover to the last snapshot of a mirror would
// remove. It leaves out the partitions that have no position.
func LaterRecords(im *metadata.Image, mirror string, positions Positions) (n int64) {
	for t := range im.MirrorTopics(mirror) {
		if !t.Mirror.Copies() || t.Mirror.Snapshot == nil {
			continue
		}
		for i := range t.Partitions {
			p := positions[partitionName(t, i)]
			kept, _ := t.Mirror.PartitionSnapshot(int32(i)) // a partition that is newer keeps nothing
			n += int64(max(p.CopiedEnd-max(kept.End, p.LogStart), 0))
		}
	}
	return n
}

// Age returns the age of a mirror's snapshot, and false if no snapshot limits a topic that it copies.
func Age(im *metadata.Image, mirror string, now time.Time) (time.Duration, bool) {
	s := im.MirrorSnapshot(mirror)
	if s == nil {
		return 0, false
	}
	for t := range im.MirrorTopics(mirror) {
		if t.Mirror.Copies() && t.Mirror.Snapshot != nil {
			return now.Sub(time.UnixMilli(s.TakenMs)), true
		}
	}
	return 0, false
}

// MissingFor returns for how long a mirror has copied topics without a snapshot that applies to any of them.
// It is 0 if there is one, for which Age applies.
func MissingFor(im *metadata.Image, mirror string, now time.Time) (longest time.Duration) {
	if _, ok := Age(im, mirror, now); ok {
		return 0
	}
	for t := range im.MirrorTopics(mirror) {
		if t.Mirror.Copies() && !mirrortask.IsDetached(t.Mirror.Stopped) {
			longest = max(longest, now.Sub(time.UnixMilli(t.Mirror.ChangedMs)))
		}
	}
	return longest
}
