package cli

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/disconnect"
)

// connectWith returns the client of a command, with the given dialer and a short retry backoff.
func connectWith(
	t *testing.T,
	s shell,
	dial func(context.Context, string, string) (net.Conn, error),
	opts ...kgo.Opt,
) *command.Client {
	t.Helper()
	c := &command.CLI{Env: s.env, Timeout: time.Minute}
	cl, err := c.ConnectQuietly(t.Context(), append(opts, kgo.Dialer(dial), kgo.RetryBackoffFn(func(int) time.Duration {
		return time.Millisecond
	}))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// TestClientRetriesEOFOnNewConnection covers a broker that dies before its first response on a
// connection. By default, franz-go takes that for missing TLS or SASL settings and gives up.
func TestClientRetriesEOFOnNewConnection(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "1")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	var producing, consuming disconnect.Dialer
	producer := connectWith(t, s, producing.Dial)
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("a")}).FirstErr(); err != nil {
		t.Fatal("produce: ", err)
	}
	ends, err := producer.Admin.ListOffsets(ctx, map[string][]int32{topic: {0}}, admin.TimestampLatest,
		admin.ReadCommitted)
	if err != nil || ends[topic][0] != 1 {
		t.Errorf("the end offsets are %v, %v; want 1", ends, err)
	}
	fetches := connectWith(t, s, consuming.Dial, kgo.ConsumeTopics(topic)).PollFetches(ctx)
	if fetches.Err() != nil || fetches.NumRecords() != 1 {
		t.Errorf("consumed %d records: %v", fetches.NumRecords(), fetches.Err())
	}
	if producing.Losses(kmsg.Produce.Int16()) == 0 || consuming.Losses(kmsg.Fetch.Int16()) == 0 {
		t.Error("no response was lost")
	}
}

// loginRequiredConn imitates a SASL listener, which closes the connection after any request other
// than ApiVersions.
type loginRequiredConn struct{ *net.TCPConn }

func (c loginRequiredConn) Write(request []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(request[4:])) != kmsg.ApiVersions {
		return len(request), c.CloseWrite() // the broker then closes its side
	}
	return c.TCPConn.Write(request)
}

// TestPersistentEOFIsExplained covers a broker whose listener has other security settings than the
// bootstrap address, so that the probe cannot detect them.
func TestPersistentEOFIsExplained(t *testing.T) {
	s, topic := brokerShell(t)
	cl := connectWith(t, s, func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := admin.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return loginRequiredConn{conn.(*net.TCPConn)}, nil
	})
	_, err := cl.Admin.TopicDetails(t.Context(), topic)
	e, ok := errors.AsType[*admin.Error](err)
	if !ok || !strings.Contains(e.Message, "connection closed") || !strings.Contains(e.Hint, "TLS and SASL") {
		t.Errorf("got %#v", err)
	}
}
