package failover_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// standby is the metadata of a cluster with the mirror prod. Each topic has one partition.
type standby struct {
	t   *testing.T
	im  *metadata.Image
	now time.Time
}

func topicID(name string) (id ident.TopicID) {
	copy(id[:], name)
	return id
}

// newStandby returns a mirror of the topic a, without a snapshot.
func newStandby(t *testing.T) *standby {
	s := &standby{t: t, im: metadata.Empty(), now: time.UnixMilli(1_700_000_000_000)}
	s.apply(&staterecord.Mirror{Name: "prod", Groups: []string{"q|billing"}})
	s.addTopic("a", topicID("a"))
	return s
}

func (s *standby) apply(recs ...staterecord.Record) { s.im, _ = s.im.Apply(s.im.Offset()+1, 0, recs) }

func (s *standby) addTopic(name string, id ident.TopicID) {
	s.apply(&staterecord.Topic{Name: name, ID: id}, &staterecord.MirrorTopic{
		TopicID:       id,
		Mirror:        "prod",
		SourceTopicID: topicID("source-" + name),
		State:         staterecord.Mirroring,
	})
	s.addPartition(id, 0)
	if last := s.im.MirrorSnapshot("prod"); last != nil && !slices.Contains(last.Topics, name) {
		s.apply(&staterecord.TopicSnapshot{TopicID: id})
	}
}

func (s *standby) addPartition(id ident.TopicID, index int32) {
	replicas := []ident.BrokerID{1}
	s.apply(&staterecord.Partition{TopicID: id, Partition: index, Leader: 1, Replicas: replicas, ISR: replicas})
}

func (s *standby) change(c wire.MirrorChange) error {
	c.Mirror = "prod"
	result, recs := controller.ChangeMirror(s.im, &c, controller.Env{}, s.now)
	if result.Code != 0 {
		return &result
	}
	s.apply(recs...)
	return nil
}

// positions advances the time, and reports that all partitions have reached end.
func (s *standby) positions(end moldau.Offset, changes ...func(*wire.MirrorPartitionStatus)) failover.Positions {
	s.now = s.now.Add(time.Second)
	positions := failover.Positions{}
	for t := range s.im.Topics() {
		for i, p := range t.Partitions {
			status := wire.MirrorPartitionStatus{Topic: t.Name, Partition: int32(i), LeaderEpoch: p.LeaderEpoch}
			status.HighWatermark, status.CopiedEnd = end, end
			status.IntactEnd = end
			status.LastContact = s.now
			for _, change := range changes {
				change(&status)
			}
			positions[moldau.TopicPartition{Topic: t.Name, Partition: int32(i)}] = status
		}
	}
	return positions
}

// offsetIn returns an offset in the first partition of a topic.
func offsetIn(topic string, offset moldau.Offset, text string) staterecord.GroupOffsets {
	return mirrortask.Positions{{Topic: topic}: {Offset: offset, Metadata: text}}.Pack()
}

// offsetsOf returns the offsets in the last snapshot, by group.
func offsetsOf(im *metadata.Image) map[string]staterecord.GroupOffsets {
	offsets := map[string]staterecord.GroupOffsets{}
	for g := range im.GroupSnapshots("prod") {
		offsets[g.Group] = g.Offsets
	}
	return offsets
}

// candidate returns a snapshot in which the topics end at offset 10, while their copies end at 5.
func (s *standby) candidate(topics ...string) (*failover.Candidate, error) {
	source := &failover.Snapshot{Topics: map[string]staterecord.TopicSnapshot{}}
	for _, name := range topics {
		partitions := []staterecord.PartitionSnapshot{{Start: 2, Stable: 8, End: 10}}
		source.Topics[name] = staterecord.TopicSnapshot{TopicID: topicID("source-" + name), Partitions: partitions}
		queue := staterecord.GroupSnapshot{Group: "q", IsQueue: true, Offsets: offsetIn(name, 12, "")}
		source.Groups = append(source.Groups, queue)
	}
	return failover.NewCandidate(s.im, "prod", s.positions(5), s.now, source)
}

func (s *standby) commit(topics ...string) {
	s.t.Helper()
	c, err := s.candidate(topics...)
	wantError(s.t, err, "")
	wantError(s.t, errors.Join(c.Reached(s.positions(10)), s.change(c.Change)), "")
}

func (s *standby) check(now failover.Positions, topics ...string) error {
	return failover.Check(s.im, "prod", topics, now)
}

// newCommitted returns a mirror that can fail over.
func newCommitted(t *testing.T) *standby {
	s := newStandby(t)
	s.commit("a")
	s.commit("a")
	return s
}

// wantError requires an error that contains text, or none if text is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || (err != nil && !strings.Contains(err.Error(), text)) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func TestFirstSnapshotOnlySetsLimits(t *testing.T) {
	s := newStandby(t)
	wantError(t, s.check(s.positions(10), "a"), "no snapshot yet")
	s.commit("a")
	wantError(t, s.check(s.positions(10), "a"), "no snapshot yet")
	s.commit("a")
	wantError(t, s.check(s.positions(10), "a"), "")
	if offsets := offsetsOf(s.im); len(offsets) != 1 || offsets["q"] != offsetIn("a", 10, "") {
		t.Errorf("the offsets are %+v, want one that is lowered to the end", offsets)
	}
}

func TestCandidateWaitsOrIsDiscarded(t *testing.T) {
	type status = wire.MirrorPartitionStatus
	for want, change := range map[string]func(*status){
		"":                     func(*status) {},
		"offset 9 of 10":       func(p *status) { p.HighWatermark = 9 },
		"behind the snapshot":  func(p *status) { p.LastContact = time.Time{} },
		"compacted records":    func(p *status) { p.LastGap = p.LastContact },
		"deleted records":      func(p *status) { p.LogStart = 3 },
		"has stopped: lost":    func(p *status) { p.Stopped = "lost" },
		"no leader that respo": func(p *status) { p.LeaderEpoch++ },
	} {
		s := newCommitted(t)
		c, err := s.candidate("a")
		wantError(t, err, "")
		wantError(t, c.Reached(s.positions(10, change)), want)
	}
}

func TestCandidateNeedsEveryTopicAndTheSameLeaders(t *testing.T) {
	s := newCommitted(t)
	_, err := s.candidate("a", "new")
	wantError(t, err, `"new" of the source is not mirrored`)

	c, _ := s.candidate("a")
	wantError(t, c.Confirm(map[ident.TopicID][]ident.LeaderEpoch{topicID("source-a"): {0}}), "")
	wantError(t, c.Confirm(map[ident.TopicID][]ident.LeaderEpoch{topicID("source-a"): {1}}), "changed after")
	s.commit("a")
	wantError(t, s.change(c.Change), "has changed meanwhile") // from a task that has lost its leadership
}

func TestCheckFindsDamage(t *testing.T) {
	s := newCommitted(t)
	wantError(t, s.check(s.positions(9), "a"), "has lost the offsets 9 to 9")
	wantError(t, s.check(s.positions(10, func(p *wire.MirrorPartitionStatus) { p.LogStart = 3 }), "a"), "below 3")
	wantError(t, s.check(nil, "a"), "no leader")

	s.addTopic("b", topicID("b"))
	wantError(t, s.check(s.positions(10), "a"), `leaves out the topic "b"`)
	s.commit("a", "b")
	s.apply(&staterecord.RemoveTopic{TopicID: topicID("b")})
	wantError(t, s.check(s.positions(10), "a"), "was deleted")
	s.addTopic("b", topicID("b again"))
	wantError(t, s.check(s.positions(10), "a", "b"), "copied anew")
}

func TestCheckFindsRecordsThatWereCopiedAgain(t *testing.T) {
	s := newCommitted(t)
	copiedAgain := func(p *wire.MirrorPartitionStatus) { p.IntactEnd = 6 }
	skipped := func(p *wire.MirrorPartitionStatus) { p.Skipped = []staterecord.OffsetRange{{Start: 6, End: 8}} }
	wantError(t, s.check(s.positions(10, copiedAgain), "a"), "")
	wantError(t, s.check(s.positions(10, skipped), "a"), "")
	wantError(t, s.check(s.positions(10, copiedAgain, skipped), "a"), "may not have copied all")

	s.apply(&staterecord.Config{
		ResourceType: staterecord.TopicResource,
		ResourceName: "a",
		Name:         "cleanup.policy",
		Value:        new("compact"),
	})
	wantError(t, s.check(s.positions(10), "a"), "")
	wantError(t, s.check(s.positions(10, copiedAgain), "a"), "may not have copied all")
}

func TestCandidateKeepsItsGroupsWithLocalTopicIDs(t *testing.T) {
	s := newStandby(t)
	source := &failover.Snapshot{
		Topics: map[string]staterecord.TopicSnapshot{
			"a": {TopicID: topicID("source-a"), Partitions: []staterecord.PartitionSnapshot{{End: 10}}},
		},
		Groups: []staterecord.GroupSnapshot{
			{Group: "billing", Offsets: offsetIn("a", 0, topicID("source-a").String()+"/7")},
			{Group: "not selected", Offsets: offsetIn("a", 0, "")},
		},
	}
	c, err := failover.NewCandidate(s.im, "prod", s.positions(5), s.now, source)
	wantError(t, err, "")
	want := []staterecord.GroupSnapshot{{Group: "billing", Offsets: offsetIn("a", 0, topicID("a").String()+"/-1")}}
	if got := c.Change.GroupSnapshots; !slices.Equal(got, want) {
		t.Errorf("the offsets are %+v, want %+v", got, want)
	}
}

func TestNoTopicIsAddedAfterAFailover(t *testing.T) {
	s := newCommitted(t)
	last := s.im.MirrorSnapshot("prod").Number
	wantError(t, s.change(wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: last}), "")
	wantError(t, s.change(wire.MirrorChange{Op: wire.AddMirrorTopic, Topic: "late", Partitions: 1}), "has failed over")
}

func TestFailoverEmptiesWhatIsNewerThanTheSnapshot(t *testing.T) {
	s := newCommitted(t)
	s.addTopic("b", topicID("b"))
	s.addPartition(topicID("a"), 1)
	wantError(t, s.check(s.positions(10), "a", "b"), "")
	last := s.im.MirrorSnapshot("prod").Number
	outdated := wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: last - 1}
	wantError(t, s.change(outdated), "changed meanwhile")
	wantError(t, s.change(wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: last}), "")
	ends := map[moldau.TopicPartition]moldau.Offset{{Topic: "a"}: 10, {Topic: "a", Partition: 1}: 0, {Topic: "b"}: 0}
	for tp, end := range ends {
		got, ok := s.im.Topic(tp.Topic).Mirror.PartitionSnapshot(tp.Partition)
		if !ok || got.End != end || got.FailoverEpoch != s.im.Partition(tp).LeaderEpoch {
			t.Errorf("%v fails over to %+v, want offset %d in its new leader epoch", tp, got, end)
		}
	}
	promote := wire.MirrorChange{Op: wire.SetMirrorState, Topics: []string{"a"}, State: staterecord.Promoted}
	wantError(t, s.change(promote), "")
	s.addPartition(topicID("a"), 2)
	if _, ok := s.im.Topic("a").Mirror.PartitionSnapshot(2); ok {
		t.Error("the snapshot limits a partition that was added after the failover")
	}
}

func TestTopicThatTheSourceDeletedKeepsItsRecords(t *testing.T) {
	s := newCommitted(t)
	s.addTopic("b", topicID("b"))
	s.commit("a", "b")
	s.commit("a")
	if got, ok := s.im.Topic("b").Mirror.PartitionSnapshot(0); ok {
		t.Errorf("a failover would truncate the topic to %+v", got)
	}
}

func TestRecreatedTopicIsLeftOut(t *testing.T) {
	s := newCommitted(t)
	s.addTopic("b", topicID("b"))
	s.commit("a", "b")
	outdated := s.im.Topic("b").Mirror.MirrorTopic
	outdated.SourceTopicID = topicID("an earlier b")
	outdated.Stopped = "source-recreated"
	s.apply(&outdated)
	s.commit("a", "b")
	if got, ok := s.im.Topic("b").Mirror.PartitionSnapshot(0); ok {
		t.Errorf("a failover would truncate the topic to %+v", got)
	}
	wantError(t, s.check(s.positions(10), "a", "b"), "")
}

func TestSnapshotOfAReversedTopic(t *testing.T) {
	s := newCommitted(t)
	s.apply(&staterecord.Topic{Name: "b", ID: topicID("b")})
	s.addPartition(topicID("b"), 0)
	promoted := wire.MirrorCopy{
		TopicID:    topicID("source-b"),
		OriginalID: topicID("b"),
		CommonEnds: []staterecord.CommonEnd{{Offset: 5, Epoch: 2}},
	}
	wantError(t, s.change(wire.MirrorChange{Op: wire.ReverseMirrorTopic, Copy: promoted}), "")
	wantError(t, s.check(s.positions(10), "a", "b"), "does not cover b yet")
	s.commit("a", "b")
	s.commit("a", "b")
	wantError(t, s.check(s.positions(10), "a", "b"), "")
}

func TestTopicThatIsSelectedAgainLeavesTheOthersTheirSnapshot(t *testing.T) {
	for snapshots := range 2 { // the first one only sets the limits of b
		s := newCommitted(t)
		s.addTopic("b", topicID("b"))
		s.commit("a", "b")
		wantError(t, s.change(wire.MirrorChange{Op: wire.AlterMirror, TopicPatterns: []string{"a"}}), "")
		s.commit("a")
		wantError(t, s.change(wire.MirrorChange{Op: wire.AlterMirror, TopicPatterns: []string{"a|b"}}), "")
		for range snapshots {
			s.commit("a", "b")
		}
		wantError(t, s.check(s.positions(10), "a", "b"), "does not cover b yet")

		for _, state := range []staterecord.MirrorState{staterecord.Promoting, staterecord.Promoted} {
			alone := wire.MirrorChange{Op: wire.SetMirrorState, Topics: []string{"b"}, State: state, Failover: true}
			wantError(t, s.change(alone), "")
		}
		wantError(t, s.check(s.positions(10), "a"), "")
	}
}

func TestSnapshotFromBeforeAResyncDoesNotCoverTheTopic(t *testing.T) {
	s := newCommitted(t)
	s.addTopic("b", topicID("b"))
	s.commit("a", "b")
	withoutB, err := s.candidate("a") // the source has deleted b, and is about to create it again
	wantError(t, err, "")
	s.apply(&staterecord.RemoveTopic{TopicID: topicID("b")})
	s.addTopic("b", topicID("b again"))
	wantError(t, s.change(withoutB.Change), "")
	wantError(t, s.check(s.positions(10), "a", "b"), "does not cover b yet")
}

func TestMissingSnapshot(t *testing.T) {
	if s := newStandby(t); failover.MissingFor(s.im, "prod", time.UnixMilli(7)) != 7*time.Millisecond {
		t.Error("a mirror without a snapshot does not wait for one")
	}
	s := newCommitted(t)
	if missing := failover.MissingFor(s.im, "prod", s.now); missing != 0 {
		t.Errorf("a committed snapshot has been missing for %v", missing)
	}
	s.apply(&staterecord.RemoveTopic{TopicID: topicID("a")})
	s.addTopic("a", topicID("a again"))
	if failover.MissingFor(s.im, "prod", s.now) == 0 {
		t.Error("the snapshot still counts after the only topic was copied anew")
	}
}

func TestStaleSnapshot(t *testing.T) {
	s := newCommitted(t)
	later := s.now.Add(failover.StaleAfter)
	if age, _ := failover.Age(s.im, "prod", later); age != failover.StaleAfter+time.Second {
		t.Errorf("the age of the snapshot is %v", age)
	}
	last := s.im.MirrorSnapshot("prod")
	if failover.LosesMuch(last, s.positions(10), later) { // the source has been gone since
		t.Error("the snapshot counts as stale, although nothing was copied after it")
	}
	s.now = later
	if !failover.LosesMuch(last, s.positions(10), later) || !failover.LosesMuch(last, nil, later) {
		t.Error("a failover may remove a minute of records without consent")
	}
	plain := wire.MirrorChange{
		Op:       wire.SetMirrorState,
		Topics:   []string{"a"},
		State:    staterecord.Promoting,
		Failover: true,
	}
	wantError(t, s.change(plain), "")
	if _, ok := failover.Age(s.im, "prod", later); ok || s.im.Topic("a").Mirror.Snapshot != nil {
		t.Error("the snapshot still applies after an inconsistent failover")
	}
}

func TestMirrorPassesOnItsOwnSnapshot(t *testing.T) {
	s := newStandby(t)
	assemble := func(epoch ident.LeaderEpoch) (*failover.Snapshot, error) {
		log := failover.Log{LogID: failover.LogID{TopicID: topicID("a")}}
		log.End = 50
		log.Epoch = epoch
		report := failover.Report{
			Logs: []failover.Log{log},
			Groups: []staterecord.GroupSnapshot{
				{Group: "q", Offsets: offsetIn("a", 0, "")},
				{Group: "billing", Offsets: offsetIn("a", 40, "")}, // copied, and first committed after the snapshot
				{Group: "reports", Offsets: offsetIn("a", 4, "")},  // consumes in this cluster
			},
		}
		return failover.Assemble(s.im, func(string) bool { return true }, []failover.Report{report}, s.now)
	}
	_, err := assemble(0)
	wantError(t, err, "has no snapshot of it")
	s.commit("a")
	s.commit("a")
	_, err = assemble(1)
	wantError(t, err, "changed during the snapshot")
	got, err := assemble(0)
	wantError(t, err, "")
	groups := []staterecord.GroupSnapshot{
		{Group: "q", IsQueue: true, Offsets: offsetIn("a", 10, "")},
		{Group: "reports", Offsets: offsetIn("a", 4, "")},
	}
	if got.Topics["a"].Partitions[0].End != 10 || !slices.Equal(got.Groups, groups) || got.Age != time.Second {
		t.Errorf("the snapshot is %+v, want that of the first cluster", got)
	}

	s.apply(&staterecord.TopicSnapshot{TopicID: topicID("a"), Remove: true}) // as after a resync
	_, err = assemble(0)
	wantError(t, err, "anew")
}
