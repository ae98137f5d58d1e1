package broker

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// The displaced cluster may not write when it finds the loss. It gets that permission back later.
func TestTierDisputeOutlastsARefusalAndARestart(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		withArchive(t, 1, func(c *tieredCluster) {
			c.setGrace(testGrace)
			c.stop(1)
			clone := c.clone()
			clone.start(1)
			clone.fill(1)
			clone.awaitTiered()
			c.setHook(func(op memstore.Op) error {
				if isChange(op) {
					return objectstore.ErrPermission
				}
				return nil
			})
			c.start(1)
			c.awaitWarning(1, readOnlyWarning)
			<-time.After(2 * tierInterval)
			if restarts {
				c.stop(1)
				c.start(1)
			}
			c.setHook(nil)
			clone.awaitWarning(1, disputeWarning)
		})
	}
}
