package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/kit/env/memfs"
)

// A recreated topic starts at offset 0. It must not inherit the checkpointed log start offset that
// DeleteRecords set for the deleted topic.
func TestRecreatedTopicBeginsAtZero(t *testing.T) {
	for _, restart := range []string{"before the deletion", "after the deletion", "between"} {
		t.Run("restart "+restart, func(t *testing.T) {
			disk, _ := newFillableDisk(t)
			b, stop := startOnDisk(t, disk, "first")
			c := client(t, b)
			createTopic(t, c, "t", 1)
			produce(t, c, "t", "a", "b", "c")
			offsets := make(kadm.Offsets)
			offsets.AddOffset("t", 0, 2, -1)
			if _, err := kadm.NewClient(c).DeleteRecords(t.Context(), offsets); err != nil {
				t.Fatal(err)
			}
			restartBroker := func() {
				stop()
				b, stop = startOnDisk(t, disk, "first")
				c = client(t, b)
			}
			if restart != "after the deletion" {
				restartBroker()
			}
			if _, err := kadm.NewClient(c).DeleteTopic(t.Context(), "t"); err != nil {
				t.Fatal(err)
			}
			if restart != "before the deletion" {
				restartBroker()
			}
			createTopic(t, c, "t", 1)
			starts, err := kadm.NewClient(c).ListStartOffsets(t.Context(), "t")
			if err != nil {
				t.Fatal(err)
			}
			if o, _ := starts.Lookup("t", 0); o.Offset != 0 || o.Err != nil {
				t.Errorf("the new topic begins at offset %d, %v", o.Offset, o.Err)
			}
			produce(t, c, "t", "new")
			b, _ = startOnDisk(t, disk.Crash(memfs.All, 0), "first")
			p := b.partitions.Get(b.cluster.Image().Topic("t").ID, 0)
			<-p.Loaded()
			if !p.Online() || p.Log().Start() != 0 || p.Log().End() != 1 {
				t.Errorf("after a process crash: %v", p.Failure())
			}
		})
	}
}
