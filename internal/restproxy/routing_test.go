package restproxy

import (
	"context"
	"fmt"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/proto/tlsconfig"
)

func checkUninvolvedBrokersAreNotAsked(t *testing.T, c *testCluster) {
	c.createQueue(admin.QueueSpec{Name: "w", Partitions: 1})
	c.produce("w", 0, "a")
	leader, err := c.brokers.Leader("w", 0)
	must(t, err)
	coordinatorOf := func(group string) int32 {
		found := c.kadm.FindGroupCoordinators(t.Context(), group)
		must(t, found.Error())
		return found[group].NodeID
	}
	group := "g"
	for i := 0; coordinatorOf(group) != coordinatorOf("w"); i++ {
		group = fmt.Sprint("g", i)
	}
	addresses := c.brokers.Addrs()
	local, coordinator := addresses[leader-1], addresses[coordinatorOf("w")-1]
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != local && address != coordinator {
			t.Errorf("the proxy has connected to %s, which is neither the leader nor the coordinator", address)
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	e := startProxy(t, local)
	for range 4 { // a new Kafka client would choose among the brokers at random
		watched, err := e.proxy.clients.get(t.Context(), login{user: tlsconfig.Anonymous, host: "127.0.0.1"})
		must(t, err)
		watched.disconnect()
		watched.kafka, err = kgo.NewClient(kgo.SeedBrokers(local), kgo.Dialer(dial))
		must(t, err)
		watched.queue = knownQueue{}
		e.proxy.clients.put(watched)
		e.expect(200, "GET /topics/w", "", `"end_offset":1`)
		e.expectValues("/topics/w/records?timestamp=0", "a")
		e.expect(200, "POST /groups/"+group+"/offsets", `{"offsets":[{"topic":"w","partition":0,"offset":0}]}`)
		e.expectValues("/topics/w/records?from=latest&group="+group, "a")
		e.expect(200, "POST /queues/w/receive?wait_ms=500", "")
		if len(watched.kafka.DiscoveredBrokers()) == 0 {
			t.Fatal("the requests have not used the watched client")
		}
	}
}
