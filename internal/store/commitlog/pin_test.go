package commitlog

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// newPinTestLog returns a log with one segment for each of the offsets 0 to 4.
func newPinTestLog(t *testing.T) (*Log, *memfs.FS) {
	fsys, cfg := memfs.New(), DefaultConfig()
	cfg.SegmentBytes = 100
	if err := fsys.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	l, err := Open(Options{
		FS:        fsys,
		Now:       time.Now,
		Dir:       "/data/orders-0",
		Partition: moldau.TopicPartition{Topic: "orders"},
		TopicID:   ident.TopicID{1},
		Config:    cfg,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Discard)
	for i := range ident.ProducerID(5) {
		_, err := l.Append(record.BuildMarker(0, moldau.Timestamp(time.Now().UnixMilli()), i, 0, record.Marker{}), 0)
		if err != nil {
			t.Fatal(err)
		}
	}
	return l, fsys
}

func TestPinKeepsDeletedSegmentsUntilRevoked(t *testing.T) {
	l, fsys := newPinTestLog(t)
	firstExists := func() bool {
		if err := l.DeleteObsoleteFiles(time.Now(), l.Start()); err != nil {
			t.Fatal(err)
		}
		_, err := fsys.Stat("/data/orders-0/" + FileName(0, SegmentExt))
		return err == nil
	}
	pin := l.Pin()
	l.RevokePins()
	if pin.Check(5) != nil {
		t.Error("a pin that keeps no deleted segment was revoked")
	}
	if err := l.AdvanceStart(2); err != nil {
		t.Fatal(err)
	}
	if res, err := l.ApplyRetention(time.Now(), 5); err != nil || res.Segments != 2 {
		t.Fatal(res, err)
	}
	later := l.Pin()
	if !firstExists() || pin.Check(5) != nil {
		t.Error("the pin did not keep the first segment")
	}
	l.RevokePins()
	if firstExists() || !errors.Is(pin.Check(5), errPinRevoked) || later.Check(5) != nil {
		t.Errorf("after RevokePins, the pins have the errors %v and %v", pin.Check(5), later.Check(5))
	}
	later.Release()
	if l.Pinned() {
		t.Error("the log is still pinned")
	}
}

func TestPinReportsTruncation(t *testing.T) {
	l, _ := newPinTestLog(t)
	pin := l.Pin()
	if _, err := l.TruncateTo(3, nil); err != nil {
		t.Fatal(err)
	}
	if pin.Check(3) != nil || pin.Check(4) == nil {
		t.Errorf("after a truncation to 3: up to 3 %v, up to 4 %v", pin.Check(3), pin.Check(4))
	}
	if err := l.TruncateFullyAndStartAt(9); err != nil || pin.Check(3) == nil {
		t.Errorf("a reset was not reported: %v", err)
	}
}
