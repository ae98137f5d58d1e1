package broker

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A dedicated controller has no registration that could be rejected. Its next start is refused
// before it writes anything.
func TestControllerStopsAtALevelThatItLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "process.roles=controller", "listeners=CONTROLLER://10.0.0.1:9093")
		c.start(1)
		settle()
		c.activeController().cluster.Change(func(*metadata.Image) []staterecord.Record {
			later := &staterecord.FeatureLevel{Name: wire.MoldauVersionFeature, Level: wire.MoldauVersionMax + 1}
			return []staterecord.Record{later}
		}, func(error) {})
		const remedy = "use a release that supports level"
		if err := c.awaitExit(1); !strings.Contains(fmt.Sprint(err), remedy) {
			t.Fatalf("the node has exited with %v", err)
		}
		c.node(1).Disk.SetHook(func(op memfs.Op) error {
			if op.Changes() {
				t.Errorf("the refused start has changed the disk: %+v", op)
			}
			return nil
		})
		c.expectFailure(1, remedy)
	})
}
