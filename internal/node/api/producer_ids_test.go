package api

import (
	"sync"
	"testing"

	"github.com/moldau/moldau"
)

// TestKAFKA15552NoDuplicateProducerIDs checks that requests that need a new block concurrently
// receive distinct IDs.
func TestKAFKA15552NoDuplicateProducerIDs(t *testing.T) {
	h := newHarness(t)
	const askers, each = 8, 700
	taken := make([][]moldau.ProducerID, askers)
	var wg sync.WaitGroup
	for i := range taken {
		wg.Go(func() {
			for range each {
				id, err := h.allocateProducerID(nil)
				if err != nil {
					t.Error(err)
					return
				}
				taken[i] = append(taken[i], id)
			}
		})
	}
	wg.Wait()
	by := map[moldau.ProducerID]int{}
	for i, ids := range taken {
		for _, id := range ids {
			if other, twice := by[id]; twice {
				t.Fatalf("producer ID %d was issued to both %d and %d", id, other, i)
			}
			by[id] = i
		}
	}
}
