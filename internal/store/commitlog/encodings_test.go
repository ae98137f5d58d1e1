package commitlog

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/testkit/golden"
)

// TestEncodings pins the files of a log with an open and an aborted transaction.
func TestEncodings(t *testing.T) {
	t.Parallel()
	fsys := memfs.New()
	config := DefaultConfig()
	config.IndexIntervalBytes = 1
	l, err := Open(Options{FS: fsys, Dir: "/p", Config: config, Now: func() time.Time { return time.UnixMilli(1000) }})
	if err != nil {
		t.Fatal(err)
	}
	inTransaction := func(producer ident.ProducerID) record.Batch {
		b := record.NewBuilder(0)
		b.ProducerID = producer
		b.ProducerEpoch = 5
		b.BaseSequence = 0
		b.Transactional = true
		b.Add(record.Record{Timestamp: 900 + moldau.Timestamp(producer), Key: []byte("k"), Value: []byte("v")})
		batch, err := b.Build(nil)
		if err != nil {
			t.Fatal(err)
		}
		return batch
	}
	abort := record.BuildMarker(0, 990, 77, 5, record.Marker{CoordinatorEpoch: 6})
	for _, batch := range []record.Batch{inTransaction(77), abort, inTransaction(78)} {
		if _, err := l.Append(batch, 3); err != nil {
			t.Fatal(err)
		}
	}
	resumePoint := l.ResumePoint(1).section
	noted := l.NoteRemovedTombstones(*golden.Sample[tombstone.Removed]())
	if err := errors.Join(noted, l.Close(), WriteTopicID(fsys, "/p", ident.TopicID{1})); err != nil {
		t.Fatal(err)
	}
	all := golden.Files(t, fsys, "/p")
	all[resumeName] = resumePoint
	golden.Check(t, all)
}
