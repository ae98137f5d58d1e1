package tier

import (
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// testLog has 100 bytes per 10 offsets: [0, 20) is remote, [20, 50) is sealed and 50 bytes are in the
// active segment. The segment that ends at offset n has the timestamp t0 + 100*n. Nothing expires.
func testLog() *Log {
	return &Log{
		Config:        Config{RetentionMs: -1, RetentionBytes: -1, CopyLagBytes: -1},
		Remote:        remoteLog(0, remoteSegment(0, t0+1000), remoteSegment(10, t0+2000)),
		HighWatermark: 55,
		LastStable:    55,
		Sealed:        []LocalSegment{{20, 30, 100, t0 + 3000, 0}, {30, 40, 100, t0 + 4000, 0}, {40, 50, 100, t0 + 5000, 0}},
		ActiveBytes:   50,
	}
}

func remoteSegment(base moldau.Offset, timestamp moldau.Timestamp) metadata.RemoteSegment {
	return metadata.RemoteSegment{
		Base:         base,
		End:          base + 10,
		Bytes:        100,
		MaxTimestamp: timestamp,
		Modified:     record.AgesFrom(timestamp, t0+2500),
		Epoch:        3,
		Nonce:        7,
	}
}

func remoteLog(start moldau.Offset, segments ...metadata.RemoteSegment) *metadata.RemoteLog {
	return metadata.NewRemoteLog(start, 1, segments, nil)
}

const (
	t0    = 1_800_000_000_000
	nowMs = t0 + 6000
)

func TestUploads(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(*Log)
		want int
	}{
		{"all sealed segments", func(*Log) {}, 3},
		{"up to the last stable offset", func(l *Log) { l.LastStable = 40 }, 2},
		{"an open transaction", func(l *Log) { l.LastStable = 39 }, 1},
		{"copy disabled", func(l *Log) { l.CopyDisabled = true }, 0},
		{"lag in time", func(l *Log) { l.CopyLagMs = 2000 }, 2},
		{"lag in bytes", func(l *Log) { l.CopyLagMs, l.CopyLagBytes = -1, 150 }, 2},
		{"either lag suffices", func(l *Log) { l.CopyLagMs, l.CopyLagBytes = 9000, 151 }, 1},
		{"no lag applies", func(l *Log) { l.CopyLagMs = -1 }, 3},
		{"a future timestamp", func(l *Log) { l.CopyLagMs, l.Sealed[0].Time = 9000, nowMs+1 }, 1},
		{"no segment is skipped", func(l *Log) { l.CopyLagMs, l.Sealed[0].Time = 1000, nowMs }, 0},
	} {
		l := testLog()
		c.edit(l)
		if got := l.Uploads(time.UnixMilli(nowMs)); len(got) != c.want {
			t.Errorf("%s: got %v, want %d segments", c.name, got, c.want)
		}
	}
}

// Redpanda 29831: retention stopped when the start offset was not at a segment boundary.
func TestRetentionStart(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(*Log)
		want moldau.Offset
	}{
		{"no limits", func(*Log) {}, 0},
		{"at the time limit", func(l *Log) { l.RetentionMs = 5000 }, 0},
		{"past the time limit", func(l *Log) { l.RetentionMs = 4999 }, 10},
		{"an old timestamp, written recently", func(l *Log) {
			imported := remoteSegment(0, t0-9000)
			imported.Modified = t0 + 1000
			l.Remote = remoteLog(0, imported)
			l.RetentionMs = 5000
		}, 0},
		{"segments that were never uploaded", func(l *Log) { l.RetentionMs = 1500 }, 40},
		{"not above the high watermark", func(l *Log) { l.RetentionMs, l.HighWatermark = 0, 39 }, 30},
		{"size of both tiers", func(l *Log) { l.RetentionBytes = 450 }, 10},
		{"less than the size would remain", func(l *Log) { l.RetentionBytes = 451 }, 0},
		{"size 0", func(l *Log) { l.RetentionBytes = 0 }, 50},
		{"no remote log", func(l *Log) {
			l.Remote = nil
			l.Start = 20
			l.RetentionBytes = 250
		}, 30},
		{"no timestamps, recent", func(l *Log) {
			l.Remote = remoteLog(0, remoteSegment(0, -1))
			l.RetentionMs = 3500
		}, 0},
		{"timestamps in seconds, recent", func(l *Log) {
			l.Remote = remoteLog(0, remoteSegment(0, t0/1000))
			l.RetentionMs = 3500
		}, 0},
		{"no timestamps, old", func(l *Log) {
			l.Remote = remoteLog(0, remoteSegment(0, -1))
			l.RetentionMs = 3499
		}, 10},
		{"a future timestamp blocks time", func(l *Log) {
			l.Remote = remoteLog(0, remoteSegment(0, t0+9000))
			l.RetentionMs = 0
		}, 0},
		{"a future timestamp does not block size", func(l *Log) {
			l.Remote = remoteLog(0, remoteSegment(0, t0+9000))
			l.RetentionBytes = 350
		}, 10},
		{"the start is kept", func(l *Log) {
			l.Remote = remoteLog(5, remoteSegment(0, t0+1000))
			l.Start = 5
		}, 5},
		{"a start inside a segment", func(l *Log) {
			l.Remote = remoteLog(5, remoteSegment(0, t0+1000))
			l.Start = 5
			l.RetentionMs = 4000
		}, 10},
	} {
		l := testLog()
		c.edit(l)
		if got := l.RetentionStart(time.UnixMilli(nowMs), true); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func TestIsGarbage(t *testing.T) {
	remote := remoteLog(15, remoteSegment(10, 0), remoteSegment(20, 0))
	for _, c := range []struct {
		name        string
		base        moldau.Offset
		epoch       ident.LeaderEpoch
		nonce       uint64
		leaderEpoch ident.LeaderEpoch
		want        bool
	}{
		{"committed", 20, 3, 7, 3, false},
		{"committed by a former leader and partly deleted", 10, 3, 7, 4, false},
		{"expired", 0, 3, 7, 3, true},
		{"another attempt was committed", 20, 3, 8, 3, true},
		{"being uploaded", 30, 3, 7, 3, false},
		{"left by a former leader", 30, 3, 7, 4, true},
		{"uploaded by a leader that the image does not know", 20, 4, 7, 3, false},
	} {
		s := metadata.RemoteSegment{Base: c.base, End: c.base + 10, Epoch: c.epoch, Nonce: c.nonce}
		if got := IsGarbage(remote, c.leaderEpoch, s); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}
