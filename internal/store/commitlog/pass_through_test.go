package commitlog_test

import (
	"bytes"
	"io"
	"testing"

	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/testkit/race"
)

func TestLookupByTimeDoesNotAllocateTheBatch(t *testing.T) {
	l := open(t, options(t))
	b := batch(t, 1000, 5000, 500)
	if _, err := l.Append(b, 1); err != nil {
		t.Fatal(err)
	}
	allocated := race.BytesPerRun(t, 10, func() {
		if match, _, err := l.OffsetForTimestamp(5700, l.End()); err != nil || match.Offset != 700 {
			t.Fatal(match, err)
		}
	})
	if allocated > 1000 {
		t.Errorf("a lookup in a batch of %d bytes allocates %d", len(b), allocated)
	}
}

type countingReader struct {
	io.ReaderAt
	bytes int
}

func (r *countingReader) ReadAt(p []byte, position int64) (int, error) {
	r.bytes += len(p)
	return r.ReaderAt.ReadAt(p, position)
}

func TestWalkReadsEachByteOnce(t *testing.T) {
	const scanBuffer = 256 << 10 // as in scan.go
	var file, walked []byte
	for _, size := range []int{10, scanBuffer / 3, scanBuffer - 100, 3 * scanBuffer, 10, scanBuffer, 10} {
		file = append(file, batch(t, 1, 1000, size)...)
	}
	r := &countingReader{ReaderAt: bytes.NewReader(file)}
	_, err := Walk(r, 0, int64(len(file)), func(_ int64, b record.Batch) error {
		walked = append(walked, b...)
		return nil
	})
	if err != nil || !bytes.Equal(walked, file) || r.bytes != len(file) {
		t.Errorf("read %d bytes and walked %d of %d: %v", r.bytes, len(walked), len(file), err)
	}
}
