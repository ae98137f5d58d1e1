package disk_test

import (
	"fmt"
	"log"
	"os"

	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

// An application passes the engine as streams.Config.State, and closes it after Run has returned.
// This example writes to it directly, to show that the data outlives it.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "state")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	for _, run := range []string{"first run", "second run"} {
		engine, err := disk.Open(dir, disk.Options{CacheBytes: 8 << 20})
		if err != nil {
			log.Fatal(err)
		}
		value, found, err := engine.Get([]byte("written by"), nil)
		fmt.Printf("%q %t %v\n", value, found, err)

		var batch state.Batch
		batch.Set([]byte("written by"), []byte(run))
		if err := engine.Apply(&batch); err != nil {
			log.Fatal(err)
		}
		if err := engine.Close(); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// "" false <nil>
	// "first run" true <nil>
}
