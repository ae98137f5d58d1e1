package registry

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/kit/fair"
)

// takeTurn takes the only turn of the node.
func (n *node) takeTurn() {
	if err := n.server.turns.Acquire(context.Background(), "other"); err != nil {
		n.Fatal(err)
	}
}

func liveHeapBytes() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// A request without a schema inherits the latest one, so its body says nothing about its memory.
func TestWaitingRequestsHoldOnlyCountedText(t *testing.T) {
	if testing.Short() {
		t.Skip("parses a large schema many times")
	}
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.server.turns = fair.NewTurns(1)
		var properties []string
		for i := range 2000 {
			properties = append(properties, fmt.Sprintf(`"p%d":{"type":"null"}`, i))
		}
		text := `{"properties":{` + strings.Join(properties, ",") + `}}`
		n.register("a", withSchema(text, `"schemaType":"JSON"`), 1, 1)
		const check, requests = "POST /compatibility/subjects/a/versions/latest", 4

		before := liveHeapBytes()
		n.takeTurn()
		var wg sync.WaitGroup
		for range requests {
			wg.Go(func() {
				if status, response := n.call(check, "{}"); status != http.StatusOK {
					t.Error(response)
				}
			})
		}
		for range requests { // each parses, and waits for its next turn
			synctest.Wait()
			n.server.turns.Release()
			n.takeTurn()
		}
		synctest.Wait()
		if held := (liveHeapBytes() - before) / requests; held > 5*int64(len(text)) {
			t.Errorf("a request holds %d bytes for a schema of %d", held, len(text))
		}
		if got, want := n.server.bodyBytes.Load(), int64(requests*(len(text)-bodyChunkBytes)); got != want {
			t.Errorf("%d bytes are counted, want %d", got, want)
		}
		n.server.turns.Release()
		wg.Wait()

		n.server.bodyBytes.Add(allBodiesBytesMax)
		n.fails(check, "{}", registry.Unavailable)
		if held := n.server.bodyBytes.Load() - allBodiesBytesMax; held != 0 {
			t.Errorf("%d bytes are still held", held)
		}
	})
}

func TestScansOfLargeSubjectsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.server.turns = fair.NewTurns(1)
		n.register("small", avro("x"), 1, 1)
		n.ok("PUT /config/large", `{"compatibilityGroup":"k"}`)
		for i := range 8 {
			metadata := fmt.Sprintf(`"metadata":{"properties":{"k":"%d","pad":%q}}`, i%7, strings.Repeat("x", 60_000))
			n.ok("POST /subjects/large/versions", withSchema(record(fmt.Sprintf("f%d?", i)), metadata))
		}
		n.ok("GET /subjects/large/metadata?key=k&value=0", "", `"version":8`)
		n.ok("GET /subjects/large/metadata?key=k&value=1", "", `"version":2`)

		n.takeTurn()
		n.ok("POST /subjects/small", avro("x"))
		n.fails("GET /subjects/large/metadata?key=k&value=none", "", registry.Unavailable)
		n.fails("POST /subjects/large", avro("f0?"), registry.Unavailable)
	})
}
