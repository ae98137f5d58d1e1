package importer

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Apache Kafka's compaction can leave offset gaps between segments. After fillGaps, the log passes
// the strict check for lost segments.
func TestGapsAreFilled(t *testing.T) {
	o := commitlog.Options{
		FS:        env.OS{},
		Now:       time.Now,
		Dir:       filepath.Join(t.TempDir(), "t-0"),
		Partition: moldau.TopicPartition{Topic: "t"},
		Config:    commitlog.DefaultConfig(),
	}
	o.Config.SegmentBytes = 1000
	open := func() *commitlog.Log {
		t.Helper()
		l, err := commitlog.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	l := open()
	for range 10 {
		b := record.NewBuilder(0)
		b.Add(record.Record{Timestamp: 1000, Key: []byte("k"), Value: make([]byte, 400)})
		batch, err := b.Build(nil)
		if err == nil {
			_, err = l.Append(batch, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	segments := l.Segments()
	if err := l.Close(); err != nil || len(segments) != 5 {
		t.Fatal(segments, err)
	}
	for _, ext := range []string{"log", "index", "timeindex"} {
		if err := os.Remove(filepath.Join(o.Dir, fmt.Sprintf("%020d.%s", segments[2].Base, ext))); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := fillGaps(o.FS, o.Dir, 10); err != nil {
		t.Fatal(err)
	}
	o.Clean = true
	o.RequireComplete = true
	o.RecoveryPoint = 10
	l = open()
	if l.Corruption() != nil || l.Start() != 0 || l.End() != 10 {
		t.Errorf("log has offsets %d to %d: %v", l.Start(), l.End(), l.Corruption())
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if aside, _ := filepath.Glob(filepath.Join(o.Dir, "*.aside")); len(aside) > 0 {
		t.Errorf("left behind: %v", aside)
	}
}
