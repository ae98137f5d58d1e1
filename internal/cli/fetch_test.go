package cli

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// interruptedConn closes itself after sending a request with the given key, once per test.
type interruptedConn struct {
	net.Conn
	key         kmsg.Key
	interrupted *atomic.Bool
}

func (c interruptedConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) == c.key && c.interrupted.CompareAndSwap(false, true) {
		defer c.Close()
	}
	return c.Conn.Write(request)
}

// TestDirectFetchSurvivesClosedConnection covers the last step of `consume --until end`. The client
// closes its fetch connection when a finished partition is removed, and CheckEnds uses that
// connection next.
func TestDirectFetchSurvivesClosedConnection(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	s.mustRun("a\n", "produce", topic)

	var interrupted atomic.Bool
	c := &command.CLI{Env: s.env, Timeout: time.Minute, Stderr: t.Output()}
	cl, err := c.Connect(t.Context(), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := admin.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return interruptedConn{conn, kmsg.Fetch, &interrupted}, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.Admin.CheckEnds(t.Context(), map[string][]int32{topic: {0}}); err != nil {
		t.Error(err)
	}
	if !interrupted.Load() {
		t.Error("no Fetch request was sent")
	}
}
