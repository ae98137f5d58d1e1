package restproxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/security/tlsconfig"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

func checkUninvolvedBrokersAreNotAsked(t *testing.T, c *testCluster) {
	c.createQueue(queue.Spec{Name: "w", Partitions: 1})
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
	must(t, c.brokers.CreateTopics(cluster.Topic{Name: "v", Partitions: len(addresses)}))
	oneRecord := ""
	for partition := range addresses {
		other, err := c.brokers.Leader("v", partition)
		must(t, err)
		if other == leader {
			oneRecord = fmt.Sprintf(`{"records":[{"value":1,"partition":%d}]}`, partition)
		}
	}
	e := startProxy(t, local)
	for range 4 { // a new Kafka client would choose among the brokers at random
		watched := e.replaceDialer(local, dial)
		e.expect(200, "GET /topics/w", "", `"end_offset":1`)
		e.expectValues("/topics/w/records?timestamp=0", "a")
		e.expect(200, "POST /groups/"+group+"/offsets", `{"offsets":[{"topic":"w","partition":0,"offset":0}]}`)
		e.expectValues("/topics/w/records?from=latest&group="+group, "a")
		e.expect(200, "POST /queues/w/receive?wait_ms=500", "")
		e.expect(200, "POST /topics/v", oneRecord)
		if len(watched.DiscoveredBrokers()) == 0 {
			t.Fatal("the requests have not used the watched client")
		}
	}
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// replaceDialer gives the next request a new Kafka client, which waits for a response as long as the request.
func (e endpoint) replaceDialer(seed string, dial dialFunc) *kgo.Client {
	c, err := e.proxy.clients.get(e.t.Context(), login{user: tlsconfig.Anonymous, host: "127.0.0.1"})
	must(e.t, err)
	defer e.proxy.clients.put(c)
	c.kafka.Close()
	c.kafka, err = kgo.NewClient(kgo.SeedBrokers(seed), kgo.Dialer(dial), kgo.RequestTimeoutOverhead(time.Minute))
	must(e.t, err)
	c.queue = knownQueue{}
	c.producer = nil
	return c.kafka
}

// startProxyWithFrozenPeer returns a proxy whose connections to one broker open, and then get no response.
// The channel receives a value after the first of them.
func startProxyWithFrozenPeer(t *testing.T, local, frozen string) (endpoint, <-chan struct{}) {
	dialed := make(chan struct{}, 1)
	e := startProxy(t, local)
	e.replaceDialer(local, func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != frozen {
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		select {
		case dialed <- struct{}{}:
		default:
		}
		conn, _ := net.Pipe() // nothing reads the other end
		return conn, nil
	})
	return e, dialed
}

// checkRequestsLeaveAFrozenLeader starts a produce and a read that wait for a leader, which then loses its role.
func checkRequestsLeaveAFrozenLeader(t *testing.T, c *testCluster) {
	must(t, c.brokers.CreateTopics(cluster.Topic{Name: "z", Partitions: 1}))
	leader, err := c.brokers.Leader("z", 0)
	must(t, err)
	addresses := c.brokers.Addrs()
	var requests sync.WaitGroup
	start := func(request, body, want string) {
		e, dialed := startProxyWithFrozenPeer(t, addresses[leader%len(addresses)], addresses[leader-1])
		requests.Go(func() {
			status, text := e.call(request, body)
			if status != http.StatusOK || !strings.Contains(text, want) {
				t.Errorf("%s gets %d: %s", request, status, text)
			}
		})
		<-dialed
	}
	start("POST /topics/z", `{"records":[{"value":1}]}`, `"offset":0`)
	start("GET /topics/z/partitions/0/records?offset=0&wait_ms=30000", "", `"value":"1"`)
	must(t, c.brokers.Stop(leader))
	requests.Wait()
	must(t, c.brokers.Restart(leader))
	must(t, c.brokers.AwaitInSync())
}
