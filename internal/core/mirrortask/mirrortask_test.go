package mirrortask

import (
	"maps"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/wire"
)

var orders = moldau.TopicPartition{Topic: "orders"}

func TestPlanOffsets(t *testing.T) {
	at := func(offset moldau.Offset) Positions { return Positions{orders: {Offset: offset}} }
	for name, c := range map[string]struct {
		source, local, copied, commit Positions
		deletions                     int
	}{
		"new":                       {source: at(3), commit: at(3)},
		"rewound":                   {source: at(1), local: at(3), copied: at(3), commit: at(1)},
		"beyond the log":            {source: at(99), commit: at(10)},
		"consumed here":             {source: at(3), local: at(8), copied: at(3)},
		"expired here":              {source: at(3), copied: at(3), commit: at(3)},
		"deleted":                   {local: at(3), copied: at(3), deletions: 1},
		"deleted and consumed here": {local: at(8), copied: at(3)},
	} {
		plan := PlanOffsets(c.source, c.local, c.copied, Ends{orders: 10})
		if !maps.Equal(plan.Commit, c.commit) || len(plan.Delete) != c.deletions {
			t.Errorf("%s: got %+v", name, plan)
		}
	}
}

func TestCopyObstacles(t *testing.T) {
	for want, status := range map[string]wire.MirrorPartitionStatus{
		"has not replicated": {HighWatermark: 8, LogEnd: 8, SourceEnd: 8, Settled: true}, // written with acks=1
		"copied up to":       {HighWatermark: 8, LogEnd: 10, SourceEnd: 10},
		"has lost records":   {HighWatermark: 12, LogEnd: 12, Settled: true},
		"open transaction":   {HighWatermark: 10, LogEnd: 10},
		"has stopped":        {HighWatermark: 10, LogEnd: 10, Settled: true, Stopped: "diverged"},
	} {
		got := CopyObstacles(Ends{orders: 10}, Copies{orders: status})
		if len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestGroupObstacles(t *testing.T) {
	events := moldau.TopicPartition{Topic: "events"}
	got := GroupObstacles(Source{
		LogEnds: Ends{orders: 10},
		Groups: map[string]Group{
			"active":    {IsActive: true, Positions: Positions{orders: {}}},
			"both":      {Positions: Positions{orders: {}, events: {}}},
			"idle":      {Positions: Positions{orders: {}}},
			"unrelated": {IsActive: true, Positions: Positions{events: {}}},
		},
	}, []string{"events"})
	if len(got) != 2 || !strings.Contains(got[0], "has members") || !strings.Contains(got[1], "reads both") {
		t.Errorf("got %q", got)
	}
}

func TestFilter(t *testing.T) {
	f, err := NewFilter([]string{"a|ab", "shop-.*", "!.*-tmp"})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"ab": true, "abc": false, "shop-1": true, "shop-tmp": false} {
		if f.Matches(name) != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
}
