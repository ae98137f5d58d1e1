package cli

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/admin"
)

// failingConn fails every request with the given key.
type failingConn struct {
	net.Conn
	key kmsg.Key
}

func (c failingConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) == c.key {
		return 0, errors.New("injected failure")
	}
	return c.Conn.Write(request)
}

// A seek in explicit topics or to explicit offsets accepts a group without offsets, but must fail
// if the group's offsets cannot be fetched.
func TestSeekReportsOffsetFetchErrors(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	s.mustRun("", "group", "seek", topic+"-a", "--to", "start", "--topic", topic)
	s.mustRun(topic+",0,0", "group", "seek", topic+"-b", "--file", "-")

	c := &cli{env: s.env, timeout: time.Minute, stderr: io.Discard}
	cl, err := c.connect(t.Context(), kgo.RetryTimeout(time.Second),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := admin.Dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return failingConn{conn, kmsg.OffsetFetch}, nil
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for _, o := range []admin.SeekOptions{{Topics: []string{topic}}, {Offsets: admin.Offsets{topic: {0: 0}}}} {
		if changes, err := cl.admin.SeekGroup(t.Context(), topic+"-a", o); err == nil {
			t.Errorf("%+v: succeeded with %+v although OffsetFetch failed", o, changes)
		}
	}
}
