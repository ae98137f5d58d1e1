package commitlog_test

import (
	"math"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// timedLog is a log with a clock that the test sets.
type timedLog struct {
	*Log
	t   *testing.T
	now time.Time
}

func openTimed(t *testing.T, configure func(*Config)) *timedLog {
	l := &timedLog{t: t, now: time.Now()}
	o := options(t)
	o.Now = func() time.Time { return l.now }
	configure(&o.Config)
	l.Log = open(t, o)
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// add appends a batch of one record.
func (l *timedLog) add(timestamp moldau.Timestamp) {
	l.t.Helper()
	builder := record.NewBuilder(l.End())
	builder.Add(record.Record{Timestamp: timestamp, Key: []byte("key"), Value: []byte("value")})
	batch, err := builder.Build(nil)
	must(l.t, err)
	_, err = l.AppendAsFollower(batch)
	must(l.t, err)
}

func (l *timedLog) retain() RetentionResult {
	l.t.Helper()
	r, err := l.ApplyRetention(l.now, l.End())
	must(l.t, err)
	return r
}

// A segment without valid timestamps expires retention.ms after its last write, not after its
// creation (L-50).
func TestRetentionWithoutTimestamps(t *testing.T) {
	for _, timestamp := range []moldau.Timestamp{moldau.NoTimestamp, -2, math.MinInt64} {
		l := openTimed(t, func(c *Config) { c.RetentionMs = time.Hour.Milliseconds() })
		l.add(timestamp)
		l.now = l.now.Add(2 * time.Hour)
		l.add(timestamp)
		if r := l.retain(); r.Segments != 0 {
			t.Errorf("timestamp %d: retention deleted a record that was just written: %+v", timestamp, r)
			continue
		}
		l.now = l.now.Add(2 * time.Hour)
		if r := l.retain(); r.ByTime != 1 {
			t.Errorf("timestamp %d: retention kept an expired segment: %+v", timestamp, r)
		}
	}
}

func TestMinCompactionLagWithoutTimestamps(t *testing.T) {
	l := openTimed(t, func(c *Config) {
		c.CompactEnabled = true
		c.MinCompactionLagMs = time.Hour.Milliseconds()
		c.SegmentBytes = 1
	})
	l.add(moldau.NoTimestamp)
	l.add(moldau.NoTimestamp)
	_, err := l.Flush()
	must(t, err)
	for _, want := range []moldau.Offset{0, 1} {
		if d, err := l.CleanableRange(l.now, l.End()); err != nil || d.To != want {
			t.Errorf("the log is cleanable up to offset %d, want %d: %v", d.To, want, err)
		}
		l.now = l.now.Add(2 * time.Hour)
	}
}

func TestLargestLimitsKeepExtremeTimestamps(t *testing.T) {
	l := openTimed(t, func(c *Config) {
		c.RetentionMs = math.MaxInt64
		c.RetentionBytes = math.MaxInt64
		c.SegmentMs = math.MaxInt64
		c.SegmentBytes = 1
	})
	for _, timestamp := range []moldau.Timestamp{math.MinInt64, 0, math.MaxInt64, 1} {
		l.add(timestamp)
	}
	if r := l.retain(); r.Segments != 0 {
		t.Errorf("retention deleted segments: %+v", r)
	}
}

// Jitter must stay below the effective roll time, or every append would roll a segment.
func TestLargestJitterWithMaxCompactionLag(t *testing.T) {
	l := openTimed(t, func(c *Config) {
		c.CompactEnabled = true
		c.MaxCompactionLagMs = 60_000
		c.SegmentMs = math.MaxInt64
		c.SegmentJitterMs = math.MaxInt64
	})
	for range 3 {
		l.add(1000)
	}
	if logs, err := filepath.Glob(filepath.Join(l.Dir(), "*.log")); err != nil || len(logs) != 1 {
		t.Errorf("got the segments %v, want one: %v", logs, err)
	}
}

func TestLargestFileDeleteDelay(t *testing.T) {
	l := openTimed(t, func(c *Config) { c.RetentionMs, c.FileDeleteDelayMs = 1, math.MaxInt64 })
	l.add(moldau.Timestamp(l.now.UnixMilli()))
	l.now = l.now.Add(time.Second)
	must(t, l.DeleteObsoleteFiles(l.now, l.retain().Start))
	if kept, err := filepath.Glob(filepath.Join(l.Dir(), "*.deleted")); err != nil || len(kept) == 0 {
		t.Errorf("the files of the deleted segment were removed at once: %v", err)
	}
}

func TestTimestampsInSecondsOutlastEarlierRecords(t *testing.T) {
	const day = 24 * time.Hour
	l := openTimed(t, func(c *Config) { c.RetentionMs, c.SegmentMs = day.Milliseconds(), math.MaxInt64 })
	l.add(moldau.Timestamp(l.now.UnixMilli()))
	l.now = l.now.Add(day - time.Minute)
	l.add(moldau.Timestamp(l.now.Unix()))
	l.now = l.now.Add(time.Hour)
	if start := l.retain().Start; start != 1 {
		t.Errorf("the log starts at offset %d, want 1", start)
	}
}
