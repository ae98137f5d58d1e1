package broker

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLogLevelChangesWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.kill(2)
		c.kill(3)
		logger := c.broker(1).logger.With("component", "any")
		conn := c.connect(1)
		for _, name := range []string{"ERROR", "DEBUG", "WARN"} {
			resp := mustRequest[*kmsg.IncrementalAlterConfigsResponse](conn, &kmsg.IncrementalAlterConfigsRequest{
				Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
					ResourceType: kmsg.ConfigResourceTypeBrokerLogger,
					ResourceName: "1",
					Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "root", Value: &name}},
				}},
			})
			var level slog.Level
			if err := level.UnmarshalText([]byte(name)); err != nil || resp.Resources[0].ErrorCode != 0 {
				t.Fatal(err, resp)
			}
			if !logger.Enabled(t.Context(), level) || logger.Enabled(t.Context(), level-1) {
				t.Errorf("the logger does not have the level %s", name)
			}
		}
	})
}
