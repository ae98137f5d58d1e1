package commitlog

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
)

// A transaction that begins while a flush starts does not count as having a durable marker.
func TestFlushDuringTheStartOfATransaction(t *testing.T) {
	l, err := Open(Options{FS: memfs.New(), Now: time.Now, Dir: "/t-0", Config: DefaultConfig()})
	if err != nil {
		t.Fatal(err)
	}
	builder := record.NewBuilder(0)
	builder.ProducerID = 7
	builder.ProducerEpoch = 0
	builder.Transactional = true
	builder.Add(record.Record{Value: []byte("v")})
	data, err := builder.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	marker := record.BuildMarker(0, 0, 7, 0, record.Marker{Commit: true})

	// Transactions begin at the even offsets, and their markers have the odd ones.
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		for range 20_000 {
			for _, b := range []record.Batch{data, marker} {
				if _, err := l.Append(b, 0); err != nil {
					t.Error(err)
					return
				}
			}
		}
	}()
	missed := 0
	for !done.Load() {
		if f := l.beginFlush(); f.durableTxnEnd%2 == 1 && f.durableTxnEnd == f.end {
			missed++
		}
	}
	if missed > 0 {
		t.Errorf("%d flushes took an open transaction for ended", missed)
	}
}
