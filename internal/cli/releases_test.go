package cli

import (
	"bytes"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// replacingWriter replaces text within each write. A request is a single small write.
type replacingWriter struct {
	io.Writer
	replacer *strings.Replacer
}

func (w replacingWriter) Write(p []byte) (int, error) {
	return io.WriteString(w.Writer, w.replacer.Replace(string(p)))
}

// shellOfRewrittenRequests starts a broker behind a proxy, which replaces texts by others of their length.
func shellOfRewrittenRequests(t *testing.T, oldNew ...string) shell {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var copies sync.WaitGroup
	t.Cleanup(copies.Wait)
	t.Cleanup(func() { _ = proxy.Close() })
	reserved, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := reserved.Addr().String()
	_ = reserved.Close()
	options := cluster.BrokerOptions(t, t.TempDir(),
		"listeners=PLAINTEXT://"+address, "advertised.listeners=PLAINTEXT://"+proxy.Addr().String())
	options.Env.FS = crowdedFS{options.Env.FS, 1 << 29}
	copies.Go(func() {
		for {
			client, err := proxy.Accept()
			if err != nil {
				return
			}
			broker, err := net.Dial("tcp", address)
			if err != nil {
				_ = client.Close()
				continue
			}
			copies.Go(func() {
				_, _ = io.Copy(replacingWriter{broker, strings.NewReplacer(oldNew...)}, client)
				_ = broker.Close()
			})
			copies.Go(func() {
				_, _ = io.Copy(client, broker)
				_ = client.Close()
			})
		}
	})
	cluster.StartBroker(t, options)
	return newShell(t, "MOLDAU_BOOTSTRAP="+proxy.Addr().String())
}

// The first release knows neither the operation of the dry run nor its field, and ignores both.
func TestDryRunChangesNothingOnTheFirstRelease(t *testing.T) {
	s := shellOfRewrittenRequests(t, "CheckRestoreTopic", "CheckSomethingNew", `"dryRun":true`, `"dryRun":null`)
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("old\n", "produce", "orders")
	s.mustRun("", "topic", "delete", "orders")
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("new\n", "produce", "orders")
	r := s.run("", "topic", "undelete", "orders", "--replace", "--dry-run")
	if r.code != exitFailed || !strings.Contains(r.stderr, "earlier release, which cannot check a restore") {
		t.Errorf("the dry run exits with %d:\n%s%s", r.code, r.stdout, r.stderr)
	}
	s.expectOutput("consume orders --until end", 0, "^new\n")
}

func TestBrokerRefusesAChangeWithAnUnknownField(t *testing.T) {
	client, err := kgo.NewClient(kgo.SeedBrokers(
		cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir())).Info().Bootstrap))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	send := func(carrier kmsg.Request, field string) error {
		req := carrier.(*kmsg.DescribeClusterRequest)
		encoded := wire.TaggedField(&req.UnknownTags, wire.OperationTag)
		req.UnknownTags.Set(wire.OperationTag, bytes.Replace(encoded, []byte("{"), []byte("{"+field+","), 1))
		resp, err := client.Request(t.Context(), req)
		if err == nil {
			_, err = adminop.ChangeMirror.ParseResponse(resp)
		}
		return err
	}
	create := wire.MirrorChange{Op: wire.CreateMirror, Mirror: "m", SourceClusterID: "other"}
	err = send(adminop.ChangeMirror.Request(create), `"onlyCheck":true`)
	if err == nil || !strings.Contains(err.Error(), `unknown field "onlyCheck"`) {
		t.Errorf("a change with an unknown field gives %v", err)
	}
	if err := send(adminop.ListDeleted.Request(wire.ListDeletedRequest{Topics: []string{"t"}}), `"more":1`); err != nil {
		t.Errorf("a read with an unknown field gives %v", err)
	}
}
