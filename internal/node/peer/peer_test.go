package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memnet"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	localHost, remoteHost = "10.0.0.1", "10.0.0.2"
	remoteAddr            = remoteHost + ":9092"
	// The test node echoes the body of one key and never responds to another.
	echoKey, hangKey = wire.Metadata, wire.Produce
)

// node is a server that responds to Hello.
type node struct {
	id      Identity
	process *memnet.Process
	server  *server.Server
}

func (n *node) Route(key wire.Key, _ int16, _ server.Kind) (server.Route, error) {
	return server.Route{Overlap: true, Handle: func(c *server.Call) server.Pending {
		body := bytes.Clone(c.Body)
		switch key {
		case wire.Hello:
			caller, _ := wire.ParseHello(body)
			c.SetInternal(caller.Identity)
			body = wire.HelloMessage{Identity: n.id}.AppendTo(nil)
		case hangKey:
			<-c.PrepareToBlock() // the request keeps its memory
			return server.NoResponse()
		}
		return server.Now(func(r *server.Reply) { r.Buf = append(r.Buf, body...) })
	}}, nil
}

func envOn(p *memnet.Process) env.Env {
	e := env.Real()
	e.Net = p
	return e
}

// startNode starts node 2 of a cluster at remoteAddr. It allows one client connection and 1 KiB of
// requests.
func startNode(t *testing.T, network *memnet.Network, cluster string, incarnation byte) *node {
	n := &node{
		id:      Identity{ClusterID: cluster, NodeID: 2, Incarnation: ident.UUID{incarnation}},
		process: network.NewProcess(remoteHost),
	}
	n.server = server.New(server.Options{
		Env:    envOn(n.process),
		Logger: slog.New(slog.DiscardHandler),
		Router: n,
		Limits: server.Limits{
			FrameMax:         1 << 20,
			RequestMemory:    1 << 10,
			Idle:             time.Minute,
			RequestArrival:   time.Hour,
			ConnectionLimits: server.ConnectionLimits{Connections: 1},
		},
	})
	_, err := n.server.Listen(server.Listener{Name: "PLAINTEXT", Kind: server.ForBrokers, Address: remoteAddr})
	if err != nil {
		t.Fatal(err)
	}
	n.server.Serve()
	t.Cleanup(n.server.Close)
	return n
}

func newDialer(network *memnet.Network) *Dialer {
	return &Dialer{
		Env:  envOn(network.NewProcess(localHost)),
		Self: func() Identity { return Identity{ClusterID: "a", NodeID: 1} },
	}
}

func mustDial(t *testing.T, d *Dialer) *Conn {
	c, err := d.Dial(t.Context(), remoteAddr, 2)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestDialChecksIdentity(t *testing.T) {
	for _, tc := range []struct {
		cluster string
		node    ident.BrokerID
		want    error
	}{
		{"a", 2, nil}, {"", 2, nil}, {"a", ident.NoBroker, nil}, {"b", 2, ErrWrongCluster}, {"a", 3, ErrWrongNode},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			startNode(t, network, tc.cluster, 1)
			c, err := newDialer(network).Dial(t.Context(), remoteAddr, tc.node)
			if !errors.Is(err, tc.want) || errors.Is(err, ErrNotSent) != (tc.want != nil) {
				t.Errorf("node %d of cluster %q: got %v, want %v", tc.node, tc.cluster, err, tc.want)
			}
			if err == nil {
				c.Close()
			}
		})
	}
}

func TestPipelinedRequestsGetTheirOwnResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		startNode(t, network, "a", 1)
		c := mustDial(t, newDialer(network))
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() {
				want := bytes.Repeat(fmt.Append(nil, i), i*1000)
				version := int16(8 + i%2) // version 9 has flexible headers
				got, err := c.RoundTrip(t.Context(), echoKey, version, want, make([]byte, 0, 5000))
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("request %d: got %d of %d bytes: %v", i, len(got), len(want), err)
				}
			})
		}
		wg.Wait()
	})
}

func TestTimeoutLeavesTheOutcomeUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		startNode(t, network, "a", 1)
		c := mustDial(t, newDialer(network))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.RoundTrip(ctx, hangKey, 3, nil, nil)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrNotSent) {
			t.Errorf("request in flight: %v", err)
		}
		if _, err := c.RoundTrip(t.Context(), echoKey, 0, nil, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("request on the closed connection: %v", err)
		}
	})
}

// A client takes the only connection slot and all request memory. The connection from another node
// is neither evicted nor starved, and outlives the idle timeout.
func TestClientsCannotStarveNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		n := startNode(t, network, "a", 1)
		d := newDialer(network)
		internal := mustDial(t, d)
		nc, err := d.Env.Net.Dial(t.Context(), remoteAddr)
		if err != nil {
			t.Fatal(err)
		}
		client := newConn(d.Env, nc, nc, remoteAddr, "client")
		defer client.Close()
		if err := client.Send(t.Context(), hangKey, 3, make([]byte, 4<<10)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		if b := n.server.Metrics().Budgets()["PLAINTEXT"]; b.Used() < b.Limit() {
			t.Fatalf("the client holds only %d bytes", b.Used())
		}
		start := time.Now()
		if _, err := internal.RoundTrip(t.Context(), echoKey, 0, nil, nil); err != nil || time.Since(start) > 0 {
			t.Errorf("the node's request took %s: %v", time.Since(start), err)
		}
	})
}

func TestPoolReconnectsAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		pool := NewPool(newDialer(network))
		defer pool.Close()
		for incarnation := range byte(2) {
			n := startNode(t, network, "a", incarnation+1)
			for range 3 {
				if _, err := pool.RoundTrip(t.Context(), remoteAddr, 2, echoKey, 0, nil); err != nil {
					t.Fatal(err)
				}
			}
			if got := n.server.Metrics().ConnectionsAccepted.Load(); got != 1 {
				t.Errorf("three requests used %d connections", got)
			}
			n.process.Kill()
			synctest.Wait()
		}
	})
}

func TestAwaitExit(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(*testing.T, *memnet.Network, *node)
		dead  bool
	}{
		"killed": {func(_ *testing.T, _ *memnet.Network, n *node) { n.process.Kill() }, true},
		"restarted": {func(t *testing.T, network *memnet.Network, n *node) {
			n.process.Kill()
			startNode(t, network, "a", 2)
		}, true},
		"connection reset": {func(_ *testing.T, network *memnet.Network, _ *node) {
			network.Reset(localHost, remoteHost)
		}, false},
		"silent": {func(_ *testing.T, network *memnet.Network, n *node) {
			network.Block(remoteHost, localHost)
			n.process.Kill()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				n := startNode(t, network, "a", 1)
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				result := make(chan error)
				go func() { result <- newDialer(network).AwaitExit(ctx, remoteAddr, 2, ident.UUID{}) }()
				time.Sleep(time.Minute)
				tc.fault(t, network, n)
				start := time.Now()
				if err := <-result; (err == nil) != tc.dead || (tc.dead && time.Since(start) > 10*time.Millisecond) {
					t.Errorf("returned %v after %s", err, time.Since(start))
				}
			})
		})
	}
}

func TestExclusiveConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		startNode(t, network, "a", 1)
		c, err := newDialer(network).DialExclusive(t.Context(), remoteAddr, 2)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		time.Sleep(probeInterval)
		c.ProbeRoundTrip(t.Context())
		if got, err := c.RoundTrip(t.Context(), echoKey, 9, []byte("body"), nil); err != nil || string(got) != "body" {
			t.Errorf("after a probe, the response is %q: %v", got, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.RoundTrip(ctx, hangKey, 9, nil, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a request without a response got %v", err)
		}
		if _, err := c.RoundTrip(t.Context(), echoKey, 9, nil, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("the next request got %v", err)
		}
	})
}
