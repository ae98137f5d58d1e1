package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The broker with the bad disk and a broker that was out of sync return before the one that has all
// records. Neither a topic setting nor the files and the boot ID of the bad disk may elect it.
func TestBadDiskIsNotElected(t *testing.T) {
	const good, bad, behind = ident.BrokerID(2), ident.BrokerID(3), ident.BrokerID(4)
	faults := map[string]func(c *testCluster, old *memfs.FS){
		"older copy": func(c *testCluster, old *memfs.FS) {
			c.node(bad).Disk = old
		},
		"older copy and reboot": func(c *testCluster, old *memfs.FS) {
			c.node(bad).Disk = old
			c.node(bad).Reboot()
		},
		"missing segment": func(c *testCluster, _ *memfs.FS) {
			if err := c.node(bad).Disk.Remove("/data/t-0/00000000000000000000.log"); err != nil {
				c.t.Fatal(err)
			}
		},
	}
	for name, spoil := range faults {
		for _, flush := range []string{"flush.messages=1", "flush.messages=1000"} {
			t.Run(name+"/"+flush, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startBrokersOnlyCluster(t)
					c.createTopic("t", 1, 3, "min.insync.replicas=2", flush)
					c.produce("t", "a")
					old := c.node(bad).Disk.Crash(memfs.All, 0)
					c.produce("t", "b")
					c.stop(behind)
					c.awaitISR("t", 0, 2)
					c.kill(bad)
					c.awaitISR("t", 0, 1)
					c.stop(good)

					spoil(c, old)
					c.start(bad, behind)
					time.Sleep(10 * time.Second)
					state := c.broker(bad).cluster.Image().Topic("t").Partitions[0]
					if state.Leader != ident.NoBroker {
						t.Errorf("broker %d was elected while broker %d was down", state.Leader, good)
					}
					c.start(good)
					c.awaitISR("t", 0, 3)
					c.produce("t", "c")
					c.expectRecords("t", "a", "b", "c")
				})
			})
		}
	}
}
