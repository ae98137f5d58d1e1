package controller

import (
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// brokersWithPartitions returns a cluster of active brokers with partitions on all of them, in topics
// of 1,000.
func brokersWithPartitions(brokers ident.BrokerID, partitions int) *metadata.Image {
	recs := Bootstrap()
	for id := range brokers {
		recs = append(recs, &staterecord.RegisterBroker{
			Broker:   id + 1,
			Features: SupportedFeatures(),
			LogDirs:  []ident.DirectoryID{testDirectory(id+1, 0)},
		})
	}
	im := applyEntry(metadata.Empty(), recs)
	placer := newReplicaPlacer(im)
	recs = nil
	for n := range partitions {
		id := ident.TopicID{1, byte(n / 1000)}
		if n%1000 == 0 {
			recs = append(recs, &staterecord.Topic{Name: id.String(), ID: id})
		}
		recs = append(recs, newPartition(im, id, int32(n%1000), placer.place(uint64(n), int(brokers), 1)))
	}
	return applyEntry(im, recs)
}

// firstExpiry calls FenceExpired at every deadline, while the broker alive sends heartbeats.
func firstExpiry(im *metadata.Image, s *Sessions, alive ident.BrokerID) (time.Time, []ident.BrokerID) {
	for {
		now := s.Deadline(im)
		BrokerHeartbeat(im, heartbeatOf(im, alive), s, now)
		if fenced, _ := FenceExpired(im, s, now); fenced != nil {
			return now, fenced
		}
	}
}

// a new controller gives every broker a full timeout, and a pause does not count against it.
func TestSessionsExpire(t *testing.T) {
	im, start := brokersWithPartitions(2, 1), time.Unix(1000, 0)
	at, fenced := firstExpiry(im, NewSessions(sessionTimeout, start), 1)
	if at.Sub(start) != sessionTimeout || !slices.Equal(fenced, []ident.BrokerID{2}) {
		t.Errorf("fenced %v after %v", fenced, at.Sub(start))
	}

	s, resumed := NewSessions(sessionTimeout, start), start.Add(time.Hour)
	if fenced, _ := FenceExpired(im, s, resumed); fenced != nil {
		t.Errorf("fenced %v after a pause of the controller", fenced)
	}
	if at, _ := firstExpiry(im, s, 1); at.Sub(resumed) != sessionTimeout*3/4 {
		t.Errorf("fenced %v after the pause", at.Sub(resumed))
	}
}

func TestProcessExitConcernsOneIncarnation(t *testing.T) {
	im, s := brokersWithPartitions(3, 1), NewSessions(sessionTimeout, time.Time{})
	s.ProcessExited(1, ident.UUID{1})
	s.ProcessExited(2, im.Broker(2).Incarnation)
	s.ProcessExited(3, im.Broker(3).Incarnation)
	BrokerHeartbeat(im, heartbeatOf(im, 3), s, time.Time{})
	if fenced, _ := FenceExpired(im, s, time.Time{}); !slices.Equal(fenced, []ident.BrokerID{2}) {
		t.Errorf("fenced %v, want 2", fenced)
	}
}

// Changes that exceed one entry of the metadata log are continued by Maintain or by the next
// registration attempt. The registration comes only after the last of them.
func TestLargeChangesAreSplit(t *testing.T) {
	const partitions, entryBytesMax = 130_000, 8 << 20
	all, s := brokersWithPartitions(2, partitions), NewSessions(sessionTimeout, time.Time{})
	_, env := oneBroker(t)
	im := all
	apply := func(recs []staterecord.Record) {
		var entry []byte
		for _, r := range recs {
			entry = staterecord.Append(append(entry, 0), r) // with one byte for its length
		}
		if len(entry) > entryBytesMax {
			t.Fatalf("%d records take %d bytes", len(recs), len(entry))
		}
		im = applyEntry(im, recs)
	}
	inSync := func() (n int) {
		for topic := range im.Topics() {
			for _, p := range topic.Partitions {
				if slices.Contains(p.ISR, 1) {
					n++
				}
			}
		}
		return n
	}

	s.ProcessExited(1, im.Broker(1).Incarnation)
	_, recs := FenceExpired(im, s, time.Time{})
	apply(recs)
	must(t, inSync() > 0, "the changes fit into one entry")
	apply(Maintain(im, s, env))
	must(t, inSync() == 0, "Maintain did not finish the changes")

	im = all
	req := Registration{
		ClusterID:     env.ClusterID,
		Broker:        1,
		Incarnation:   ident.UUID{1},
		PreviousEpoch: -1,
		LogDirs:       im.Broker(1).LogDirs,
	}.Request()
	resp, recs := RegisterBroker(im, req, s, time.Time{}, env)
	apply(recs)
	must(t, errcode.Code(resp.ErrorCode) == errcode.RequestTimedOut && im.Broker(1).Incarnation.IsZero(),
		"registered while in an ISR")
	resp, recs = RegisterBroker(im, req, s, time.Time{}, env)
	apply(recs)
	must(t, resp.ErrorCode == 0 && inSync() == 0, "the second attempt did not finish the changes")
}

// A single broker restarts with two records however many partitions it has, and leads them again in
// a higher epoch (docs/internals/replication.md).
func TestSingleBrokerRestartsWithoutPartitionRecords(t *testing.T) {
	im, s := brokersWithPartitions(1, 10), NewSessions(sessionTimeout, time.Time{})
	req := Registration{
		Broker:        1,
		Incarnation:   ident.UUID{1},
		PreviousEpoch: -1,
		LogDirs:       im.Broker(1).LogDirs,
	}.Request()
	_, registration := RegisterBroker(im, req, s, time.Time{}, Env{})
	im = applyEntry(im, registration)
	p := im.TopicByID(ident.TopicID{1}).Partitions[0]
	must(t, im.Leader(p) == ident.NoBroker, "a fenced broker leads")
	_, unfence := BrokerHeartbeat(im, heartbeatOf(im, 1), s, time.Time{})
	im = applyEntry(im, unfence)
	must(t, len(registration) == 1 && len(unfence) == 1, "the restart wrote partition records")
	must(t, im.Leader(p) == 1 && p.LeaderEpoch == 1, "the broker does not lead in a higher epoch")
}

// BenchmarkFence decides, encodes and applies the fencing of a broker with 30,000 replicas.
func BenchmarkFence(b *testing.B) {
	im, s := brokersWithPartitions(3, 30_000), NewSessions(sessionTimeout, time.Time{})
	s.ProcessExited(1, im.Broker(1).Incarnation)
	var entry []byte
	for b.Loop() {
		_, recs := FenceExpired(im, s, time.Time{})
		entry = entry[:0]
		for _, r := range recs {
			entry = staterecord.Append(entry, r)
		}
		applyEntry(im, recs)
	}
}
