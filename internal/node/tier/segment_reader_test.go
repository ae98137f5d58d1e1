package tier

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Direct reads must return the same bytes as buffered ones, at any position and across windows.
func TestSegmentReaderWithDirectIO(t *testing.T) {
	log, err := commitlog.Open(commitlog.Options{
		FS:        env.OS{},
		Now:       time.Now,
		Dir:       t.TempDir(),
		Partition: moldau.TopicPartition{Topic: "t"},
		TopicID:   ident.TopicID{1},
		Config: commitlog.Config{
			SegmentBytes:       1 << 30,
			SegmentMs:          1 << 40,
			IndexIntervalBytes: 4096,
			IndexBytesMax:      1 << 20,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Discard()
	source := rand.NewChaCha8([32]byte{})
	for range 6 {
		value := make([]byte, 999_999)
		_, _ = source.Read(value) // it never fails
		builder := record.NewBuilder(0)
		builder.Add(record.Record{Value: value})
		batch, err := builder.Build(new(record.Codecs))
		if err == nil {
			_, err = log.Append(batch, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	region, err := log.Read(1, 1<<30, log.End(), true)
	if err != nil {
		t.Fatal(err)
	}
	defer region.Release()
	m := &Manager{Options: Options{Env: env.Real(), Requests: func() int64 { return 0 }}}
	r := m.newSegmentReader(t.Context(), region)
	r.direct = m.buffers.get()
	rng := rand.New(source)
	for range 30 {
		off, n := rng.Int64N(int64(region.Len)+10), 1+rng.IntN(3<<20>>rng.IntN(12))
		got, want := make([]byte, n), make([]byte, n)
		gotLen, gotErr := r.ReadAt(got, off)
		wantLen, wantErr := region.ReadAt(want, off)
		if gotLen != wantLen || !errors.Is(gotErr, wantErr) || !bytes.Equal(got, want) {
			t.Fatalf("%d bytes at %d: got %d, %v; want %d, %v, and the same bytes",
				n, off, gotLen, gotErr, wantLen, wantErr)
		}
	}
	r.close()
	if _, err := r.ReadAt(make([]byte, 1), 0); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("a read after close: %v", err)
	}
}
