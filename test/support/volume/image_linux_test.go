package volume

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func newTestImage(t *testing.T) *image {
	im, err := newImage()
	if err != nil {
		t.Skipf("SKIPPED, NOT TESTED: cannot map an image: %v", err)
	}
	t.Cleanup(func() { _ = unix.Munmap(im.content) })
	return im
}

func TestImageReturnsWhatWasWritten(t *testing.T) {
	im, page := newTestImage(t), unix.Getpagesize()
	want := make([]byte, 16*page)
	random := rand.New(rand.NewPCG(1, 2))
	for step := range 2000 {
		at := random.IntN(len(want) - 3*page)
		if step%10 == 0 {
			at -= at % page
			clear(want[at : at+page])
			if errno := im.Allocate(t.Context(), nil, uint64(at), uint64(page), unix.FALLOC_FL_PUNCH_HOLE); errno != 0 {
				t.Fatal(errno)
			}
		} else {
			data := bytes.Repeat([]byte{byte(random.IntN(3))}, random.IntN(3*page))
			copy(want[at:], data)
			_, _ = im.Write(t.Context(), nil, data, int64(at))
		}
		got := make([]byte, len(want))
		if _, _ = im.Read(t.Context(), nil, got, 0); !bytes.Equal(got, want) {
			t.Fatalf("the content differs after step %d", step)
		}
	}
}

func TestOperationsKeepToTheLimits(t *testing.T) {
	im := newTestImage(t)
	im.limits.Store(&Limits{BytesPerSecond: 100e6, IOPS: 1000, Burst: 10 * time.Millisecond, Latency: 2 * time.Millisecond})
	synctest.Test(t, func(t *testing.T) {
		for i, c := range []struct{ operations, bytes, wantMs int }{
			{1, 4096, 2},     // the latency
			{9, 4096, 2},     // the rest of the burst
			{20, 4096, 20},   // the operations
			{10, 500000, 70}, // the bytes
		} {
			var due time.Time
			for range c.operations {
				due = im.schedule(c.bytes)
			}
			if got := time.Until(due).Round(time.Millisecond); got != time.Duration(c.wantMs)*time.Millisecond {
				t.Errorf("step %d ends after %v, want %d ms", i, got, c.wantMs)
			}
		}
	})
}
