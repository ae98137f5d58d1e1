package config

import (
	"math"
	"testing"
	"time"
)

func TestResolveShareDelivery(t *testing.T) {
	t.Parallel()
	got := ResolveShareDelivery(Layers{
		Resource: map[string]string{
			"share.record.lock.duration.ms":    "1000",
			"share.partition.max.record.locks": "2000000000",
			"share.isolation.level":            "read_uncommitted",
			"moldau.queue.backoff.ms":          "600000",
			"moldau.queue.order":               "key",
		},
		Static: map[string]string{"group.share.delivery.count.limit": "7"},
	})
	want := ShareDelivery{
		LockDuration:      15 * time.Second,
		LocksMax:          4000,
		MayRenew:          true,
		DeliveryLimit:     7,
		IsLimitSet:        true,
		Backoff:           10 * time.Minute,
		BackoffMax:        10 * time.Minute,
		BackoffMultiplier: 2,
		KeyOrder:          true,
	}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOffsetReset(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]OffsetReset{
		"latest":                              {},
		"by_duration:":                        {},
		" earliest ":                          {Earliest: true},
		"by_duration:PT0S":                    {ByDuration: true},
		"by_duration:p1dt2h3m4,5s":            {ByDuration: true, Duration: 26*time.Hour + 184500*time.Millisecond},
		"by_duration:P999999999999999999999D": {ByDuration: true, Duration: math.MaxInt64},
	} {
		layers := Layers{Resource: map[string]string{"share.auto.offset.reset": value}}
		if got := ResolveShareDelivery(layers).OffsetReset; got != want {
			t.Errorf("%q: got %+v, want %+v", value, got, want)
		}
	}
}
