package broker

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (c *testCluster) raiseMoldauVersion(client *kgo.Client, level int16) {
	c.t.Helper()
	update := kmsg.NewPtrUpdateFeaturesRequest()
	update.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
		{Feature: "moldau.version", MaxVersionLevel: level, UpgradeType: 1},
	}
	if resp, err := update.RequestWith(c.context(), client); err != nil || resp.ErrorCode != 0 {
		c.t.Fatalf("UpdateFeatures returns %+v, %v", resp, err)
	}
}

// level3Net makes a node announce level 3 of moldau.version in its Hello requests.
type level3Net struct{ env.Net }

func (n level3Net) Dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := n.Net.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return level3Conn{conn}, nil
}

type level3Conn struct{ net.Conn }

func (c level3Conn) Write(p []byte) (int, error) {
	current := fmt.Appendf(nil, `"version":%d`, wire.MoldauVersionMax)
	return c.Conn.Write(bytes.ReplaceAll(p, current, []byte(`"version":3`)))
}

// A voter returns with an old build after the level has risen. It still completes a majority, but wins
// neither an election nor a transfer. Each voter takes that role, because their IDs decide who is first.
func TestOutdatedControllerVotesButDoesNotLead(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts nodes many times")
	}
	const tooOld = "its build is too old to lead"
	synctest.Test(t, func(t *testing.T) {
		c := startDedicatedControllers(t)
		c.awaitVoters(1, 2, 3)
		c.raiseMoldauVersion(c.client(kgo.SeedBrokers("10.0.0.4:9092")), 4)
		restartAs := func(id ident.BrokerID, adapt func(*env.Env)) {
			c.stop(id)
			settle() // a restart in no time could overtake the last Hello of the previous build
			c.node(id).Adapt = adapt
			c.start(id)
		}
		for old := ident.BrokerID(1); old <= 3; old++ {
			restartAs(old, func(e *env.Env) { e.Net = level3Net{e.Net} })
			replaceController := func(takeDown func(ident.BrokerID)) {
				settle()
				previous := c.controller()
				takeDown(previous)
				if c.controller() == old {
					t.Fatalf("the outdated node %d has become the active controller", old)
				}
				c.start(previous)
			}
			for range 2 {
				replaceController(c.stop)
				replaceController(c.kill)
			}
			// A voter logs the candidate only if it has noticed the leader's exit before the request arrives.
			for n := 0; n < 50 && c.countLogged(tooOld) == 0; n++ {
				replaceController(c.kill)
			}
			settle()
			restartAs(old, nil)
			settle()
		}
		if c.countLogged(tooOld) == 0 {
			t.Error("no node has logged the outdated candidate")
		}
	})
}

func TestHealthNamesAControllerBelowTheClustersLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startDedicatedControllers(t)
		c.awaitVoters(1, 2, 3)
		client := c.client(kgo.SeedBrokers("10.0.0.4:9092"))
		c.raiseMoldauVersion(client, 4)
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
