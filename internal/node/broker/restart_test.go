package broker

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/cluster"
)

// A node that waits for the quorum ends its client connections after a while.
func TestProducerOutlastsASlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 3)
		client, leader := c.client(), c.leader("t", 0)
		record := func() *kgo.Record { return &kgo.Record{Topic: "t"} }
		if err := client.ProduceSync(c.context(), record()).FirstErr(); err != nil {
			t.Fatal(err)
		}
		for _, id := range c.ids() {
			c.kill(id)
		}
		c.launch(leader)
		synctest.Wait()
		result := make(chan error, 1)
		client.Produce(t.Context(), record(), func(_ *kgo.Record, err error) { result <- err })
		<-time.After(10 * startupWaitMax)
		c.start(c.ids()...)
		if err := <-result; err != nil {
			t.Fatal(err)
		}
	})
}

func TestCrashWhileACheckpointReplacesTheMetadataLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, "metadata.log.max.record.bytes.between.snapshots=1")
		c.createTopic("t", 1, 3)
		c.produce("t", "a")
		c.stop(3)
		for i := range 3 {
			c.createTopic(fmt.Sprint("missed-", i), 1, 1)
		}
		disk, crashed := c.node(3).disk, make(chan *memfs.FS, 1)
		disk.Hook = func(op memfs.Op) error {
			if len(crashed) == 0 && op.Kind == "create" && strings.Contains(op.Name, cluster.MetadataDir) && strings.HasSuffix(op.Name, ".log") {
				crashed <- disk.Crash(memfs.All, 0) // the old segments are gone
			}
			return nil
		}
		c.start(3)
		c.kill(3)
		if len(crashed) == 0 {
			t.Fatal("the node did not install a checkpoint")
		}
		c.node(3).disk = <-crashed
		c.start(3)
		c.awaitISR("t", 0, 3)
	})
}
