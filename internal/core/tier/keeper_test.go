package tier

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A clone that has run with another bucket has later heartbeats than its original. The simulator covers
// the clusters that stay on one bucket.
func TestKeeperFindsAnOriginalThatIsBehind(t *testing.T) {
	listing := func(sequence, intervalMs int64) *staterecord.Owners {
		h := staterecord.Heartbeat{
			Owner:      ident.UUID{1},
			Sequence:   sequence,
			IntervalMs: intervalMs,
		}
		return &staterecord.Owners{Heartbeats: []staterecord.Heartbeat{h}}
	}
	im, _ := metadata.Empty().Apply(0, 0, []staterecord.Record{
		&staterecord.RemoteTombstone{TopicID: ident.TopicID{2}},
		metadata.SetHeartbeat(listing(900, 1000).Heartbeats[0]),
	})
	start := time.Unix(0, 0)
	p := NewKeeper(im, start, time.Second).Plan(im, listing(898, 1000), start)
	if p.Report == nil || !p.Report.RivalAppeared {
		t.Errorf("with a bucket that is two heartbeats behind, the plan is %+v", p)
	}

	// One heartbeat may be unwritten after a crash. An original with a long interval gets its time.
	k := NewKeeper(im, start, time.Second)
	for _, elapsed := range []time.Duration{0, 9 * time.Second} {
		if p := k.Plan(im, listing(899, 10000), start.Add(elapsed)); p.Wait == 0 || p.Report != nil {
			t.Fatalf("after %v, the plan is %+v", elapsed, p)
		}
	}
	if p := k.Plan(im, listing(900, 10000), start.Add(10*time.Second)); p.Report == nil {
		t.Errorf("after the original's heartbeat, the plan is %+v", p)
	}
}

func TestTakeoverNeedsTheObservedHolder(t *testing.T) {
	topic := ident.TopicID{9}
	self := ident.UUID{1}
	live := staterecord.Heartbeat{Owner: ident.UUID{2}, Sequence: 7}
	silent := ident.UUID{3}
	for name, test := range map[string]struct {
		holders []ident.UUID
		former  staterecord.Heartbeat
		want    claimState
	}{
		"observed":             {[]ident.UUID{live.Owner}, live, claimMissing},
		"empty store observed": {[]ident.UUID{live.Owner}, staterecord.Heartbeat{}, claimLost},
		"other owner observed": {[]ident.UUID{silent}, live, claimLost},
		"forced":               {[]ident.UUID{silent}, Former(&staterecord.Owners{}, silent), claimMissing},
		"forced while alive":   {nil, Former(&staterecord.Owners{}, live.Owner), claimLost},
		"tie":                  {[]ident.UUID{live.Owner, silent}, staterecord.Heartbeat{}, claimMissing},
		"own earlier claim":    {[]ident.UUID{self}, staterecord.Heartbeat{}, claimMissing},
	} {
		listing := &staterecord.Owners{
			Heartbeats: []staterecord.Heartbeat{live},
			Claims:     map[ident.TopicID][]staterecord.Claim{},
		}
		for _, owner := range test.holders {
			listing.Claims[topic] = append(listing.Claims[topic], staterecord.Claim{Topic: topic, Owner: owner})
		}
		im, _ := metadata.Empty().Apply(0, 0, []staterecord.Record{
			metadata.SetHeartbeat(staterecord.Heartbeat{Owner: self, Sequence: 1}),
			metadata.SetOwnership(topic, staterecord.Ownership{Generation: 1, Former: test.former}),
		})
		if _, got := ownClaim(im, listing, topic); got != test.want {
			t.Errorf("%s: got state %d, want %d", name, got, test.want)
		}
	}
}

// The objects have no claim, and their writer may still be running on other disks.
func TestKeeperDefersDeletionsAfterAnUpgrade(t *testing.T) {
	withObjects, _ := metadata.Empty().Apply(0, 0,
		[]staterecord.Record{&staterecord.RemoteTombstone{TopicID: ident.TopicID{2}}})
	for im, want := range map[*metadata.Image]bool{withObjects: true, metadata.Empty(): false} {
		k := NewKeeper(im, time.Unix(0, 0), time.Second)
		if got := k.DefersDeletions(im, 1); got != want {
			t.Errorf("without a heartbeat, DefersDeletions is %v, want %v", got, want)
		}
		if got := k.Next(im, &staterecord.Owners{}, time.Unix(0, 0), ident.UUID{1}, 0, 1).Grace.FollowsGap; got != want {
			t.Errorf("for the first heartbeat, FollowsGap is %v, want %v", got, want)
		}
	}
}

func TestDisputeDefersDeletionsOnABrokerWithoutAGracePeriod(t *testing.T) {
	disputed := metadata.SetGrace(staterecord.Grace{Active: true, Disputed: true})
	im, _ := metadata.Empty().Apply(0, 0, []staterecord.Record{disputed})
	if !NewKeeper(im, time.Time{}, time.Second).DefersDeletions(im, 0) {
		t.Error("the broker may delete objects")
	}
}
