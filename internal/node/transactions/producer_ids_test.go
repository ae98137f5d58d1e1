package transactions

import (
	"sync"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
)

// TestKAFKA15552NoDuplicateProducerIDs checks that requests that need a new block concurrently
// receive distinct IDs.
func TestKAFKA15552NoDuplicateProducerIDs(t *testing.T) {
	pool := NewProducerIDPool(1, newFakeController())
	const callers, each = 8, 700
	taken := make([][]moldau.ProducerID, callers)
	var wg sync.WaitGroup
	for i := range taken {
		wg.Go(func() {
			for range each {
				id, err := pool.Allocate(nil)
				if err != nil {
					t.Error(err)
					return
				}
				taken[i] = append(taken[i], id)
			}
		})
	}
	wg.Wait()
	owner := map[moldau.ProducerID]int{}
	for i, ids := range taken {
		for _, id := range ids {
			if other, twice := owner[id]; twice {
				t.Fatalf("producer ID %d was issued to both %d and %d", id, other, i)
			}
			owner[id] = i
		}
	}
}

// fakeController commits every change immediately.
type fakeController struct {
	mu    sync.Mutex
	image *metadata.Image
}

// newFakeController returns the controller of a cluster in which broker 1 is registered.
func newFakeController() *fakeController {
	im, _ := metadata.Empty().Apply(0, 1, append(controller.Bootstrap(), &schema.RegisterBroker{Broker: 1}))
	return &fakeController{image: im}
}

func (c *fakeController) Change(decide func(*metadata.Image) []schema.Record, done func(error)) {
	c.mu.Lock()
	c.image, _ = c.image.Apply(c.image.Offset()+1, 1, decide(c.image))
	c.mu.Unlock()
	done(nil)
}
