package commitlog

import (
	"sync"
	"testing"

	"github.com/moldau/moldau"
)

// TestTail reads boundaries while the writer overwrites them. No boundary may be torn, and the end
// must never decrease.
func TestTail(t *testing.T) {
	const n = 200_000
	tl := newTail(3, boundary{})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() { // exits when the writer has finished
			for last := (boundary{}); last.next < n-1; {
				b := tl.end()
				if b.pos != int64(b.next)*7 || b.next < last.next {
					t.Errorf("%+v after %+v", b, last)
					return
				}
				last = b
				if b, ok := tl.find(last.next, func(b boundary) bool {
					return b.next < last.next
				}); ok && b.pos != int64(b.next)*7 {
					t.Errorf("found %+v", b)
					return
				}
			}
		})
	}
	for i := range n {
		tl.add(boundary{moldau.Offset(i), int64(i) * 7})
	}
	wg.Wait()
	if b := tl.end(); b.next != n-1 {
		t.Error(b)
	}
}
