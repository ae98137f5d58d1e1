package commitlog_test

import (
	"testing"
	"time"

	"github.com/moldau/moldau"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

func TestOldRecordStaysForTheRetention(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		age         time.Duration
		isCompacted bool
		wantDays    int
	}{
		"new":                {wantDays: 7},
		"almost expired":     {age: 6 * day, wantDays: 7},
		"expired":            {age: 30 * day, wantDays: 7},
		"compact and delete": {age: 6 * day, isCompacted: true, wantDays: 7},
	} {
		l := openTimed(t, func(cfg *Config) { cfg.CompactEnabled = c.isCompacted })
		l.add(moldau.Timestamp(l.now.Add(-c.age).UnixMilli()))
		l.now = l.now.Add(time.Minute)
		days := 0
		for ; l.retain().Start == 0 && days < 100; days++ {
			l.now = l.now.Add(day)
		}
		if days != c.wantDays {
			t.Errorf("%s: the record has stayed for %d days, want %d", name, days, c.wantDays)
		}
	}
}

func TestCopyToAnotherDirectoryKeepsTheTimeOfWriting(t *testing.T) {
	old := openTimed(t, func(*Config) {})
	old.add(moldau.Timestamp(old.now.Add(-time.Hour).UnixMilli()))
	moved := openTimed(t, func(*Config) {})
	moved.now = old.now.Add(24 * time.Hour)
	_, err := moved.CopyFrom(old.Log, 1<<20)
	must(t, err)
	if _, written, err := moved.FirstSegmentTimes(); err != nil || int64(written) != old.now.UnixMilli() {
		t.Errorf("the copy was written at %d, want %d: %v", written, old.now.UnixMilli(), err)
	}
}
