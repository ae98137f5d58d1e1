package broker

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

func TestHealthNamesAControllerBelowTheClustersLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startDedicatedControllers(t)
		c.awaitVoters(1, 2, 3)
		client := c.client(kgo.SeedBrokers("10.0.0.4:9092"))
		update := kmsg.NewPtrUpdateFeaturesRequest()
		update.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
			{Feature: "moldau.version", MaxVersionLevel: 4, UpgradeType: 1},
		}
		if resp, err := update.RequestWith(c.context(), client); err != nil || resp.ErrorCode != 0 {
			t.Fatalf("UpdateFeatures returns %+v, %v", resp, err)
		}
		settle()

		active := c.activeController()
		activeID := active.identity().NodeID
		follower := c.broker(activeID%3 + 1)
		want := fmt.Sprintf("node %d was started with a build that lacks level 4", follower.identity().NodeID)
		for _, version := range []int16{3, 4} {
			active.cluster.RecordHello(wire.HelloMessage{Identity: follower.identity(), Version: version})
			h, err := admin.NewClient(client).Health(c.context())
			if err != nil {
				t.Fatal(err)
			}
			warnings := strings.Join(h.Warnings, "\n")
			isOutdated := version < 4
			if strings.Contains(warnings, want) != isOutdated || strings.Contains(warnings, "earlier build") {
				t.Errorf("version %d: the warnings are %q", version, warnings)
			}
			if page := c.page(activeID, "/healthz"); strings.Contains(page, want) != isOutdated {
				t.Errorf("version %d: /healthz is %q", version, page)
			}
		}

		follower.cluster.RecordHello(wire.HelloMessage{Identity: active.identity(), Version: 3})
		c.expectPage(follower.identity().NodeID, "/healthz", fmt.Sprintf("node %d was started with a build", activeID))
	})
}

func TestUnreadableAttachNamesDifferentBuilds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t"}}
		req.UnknownTags.Set(schema.RemoteTag, []byte{1})
		resp, err := req.RequestWith(c.context(), c.client())
		if err != nil {
			t.Fatal(err)
		}
		if message := resp.Topics[0].ErrorMessage; message == nil || !strings.Contains(*message, "different builds") {
			t.Errorf("the response is %+v", resp.Topics[0])
		}
	})
}
