package syncplan

import (
	"testing"
	"time"
)

var now = time.Unix(1e9, 0)

// diskWith returns a disk after many commits, which have just ended.
func diskWith(isQuick, isCrowded bool) Disk {
	c := Commit{Bytes: 64 << 10, SmallestLog: 64 << 10, Duration: 2 * time.Millisecond}
	if isQuick {
		c.Duration = 100 * time.Microsecond
	}
	if isCrowded {
		c.SmallestLog = 100
	}
	var d Disk
	for range 100 {
		d = d.After(c, now)
	}
	return d
}

// The table has every combination of the conditions. Each is tried at both sides of its limit, for several amounts that
// the commit has already taken.
func TestEveryChoice(t *testing.T) {
	type situation struct{ isQuick, isCrowded, isBulk, isBesideBulk bool }
	wantSharedKiB := map[situation]int64{
		{}:                              400,
		{isBulk: true}:                  400,
		{isCrowded: true}:               128,
		{isCrowded: true, isBulk: true}: 128,

		{isQuick: true}:                                128,
		{isQuick: true, isCrowded: true}:               128,
		{isQuick: true, isBulk: true}:                  0,
		{isQuick: true, isCrowded: true, isBulk: true}: 0,
	}
	for bits := range 16 {
		s := situation{isQuick: bits&1 != 0, isCrowded: bits&2 != 0, isBulk: bits&4 != 0, isBesideBulk: bits&8 != 0}
		sharedKiB, isListed := wantSharedKiB[s] // beside bulk, nothing is shared
		if isListed == s.isBesideBulk {
			t.Fatalf("the table is wrong for %+v", s)
		}
		r := Request{RecentBytes: 128 << 10}
		if s.isBulk {
			r.RecentBytes++
		}
		if s.isBesideBulk {
			r.OthersInPlace = 1
		}
		for _, r.Shared = range []int64{0, 40 << 10, 100 << 10, 390 << 10} {
			limit := max(sharedKiB<<10-r.Shared, 32<<10)
			for _, r.Bytes = range []int64{0, 1, 32 << 10, 32<<10 + 1, limit, limit + 1, 1 << 30} {
				want := Choice{BytesMax: limit}
				if r.Bytes > 32<<10 {
					want.Shared = r.Bytes
				}
				if r.Bytes > limit {
					want = Choice{IsInPlace: true}
				}
				if got := diskWith(s.isQuick, s.isCrowded).Choose(r, now); got != want {
					t.Errorf("%+v, %+v: got %+v, want %+v", s, r, got, want)
				}
			}
		}
	}
}

func TestCrowdingEnds(t *testing.T) {
	bulk := Request{Bytes: 320 << 10}
	d := diskWith(false /* isQuick */, true /* isCrowded */)
	if d.Choose(bulk, now.Add(crowdedFor)).IsInPlace {
		t.Error("the journal stays crowded without commits")
	}
	for i := range 100 { // a group commits its offsets now and then
		c := Commit{Bytes: 320 << 10, SmallestLog: 320 << 10, Duration: 5 * time.Millisecond}
		if i%10 == 9 {
			c.SmallestLog = 100
		}
		d = d.After(c, now)
	}
	if d.Choose(bulk, now).IsInPlace {
		t.Error("a tiny append in every tenth commit keeps the journal crowded")
	}
}
