package cli

import (
	"context"
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// expectOutput checks the exit code of a command line, and that its output matches a regular expression.
func (s shell) expectOutput(args string, code int, pattern string) {
	s.t.Helper()
	r := s.run("", strings.Fields(args)...)
	if r.code != code || !regexp.MustCompile(pattern).MatchString(r.stdout+r.stderr) {
		s.t.Errorf("moldau %s: exit code %d, want %d, with %q in\n%s%s",
			args, r.code, code, pattern, r.stdout, r.stderr)
	}
}

// crowdedFS is a file system of 1 GiB with a fixed amount of free space.
type crowdedFS struct {
	env.FS
	freeBytes int64
}

func (f crowdedFS) Space(string) (total, free int64, err error) { return 1 << 30, f.freeBytes, nil }

func TestLackOfDiskSpaceIsReported(t *testing.T) {
	for _, c := range []struct {
		freeBytes int64
		state     string
		code      int
		summary   string
	}{
		{freeBytes: 60 << 20, state: "low on space", code: exitOK, summary: "ok"},
		{freeBytes: 10 << 20, state: "full", code: exitFailed, summary: "1 storage problem"},
	} {
		options := cluster.BrokerOptions(t, t.TempDir())
		options.Env.FS = crowdedFS{options.Env.FS, c.freeBytes}
		s := newShell(t, "MOLDAU_BOOTSTRAP="+cluster.StartBroker(t, options).Info().Bootstrap)
		poll.Every(10*time.Millisecond).Until(t, "the directory is "+c.state, func() bool {
			return strings.HasSuffix(s.mustRun("", "cluster", "log-dirs"), c.state+"\n")
		})
		s.expectOutput("cluster health", c.code, `broker 1: log directory \S+ is `+c.state)
		s.expectOutput("cluster info", exitOK, "health +"+c.summary)
	}
}

// A certificate names the configured host, so tools must not be sent to its IP address.
func TestReportedHTTPAddressesKeepTheirHost(t *testing.T) {
	b := cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(),
		"moldau.http.listener=localhost:0", "moldau.schema.registry.listener=localhost:0"))
	s := newShell(t, "MOLDAU_BOOTSTRAP="+b.Info().Bootstrap)
	s.expectOutput("config describe broker 1", exitOK,
		`(?s)moldau.http.listener +localhost:[1-9].*moldau.schema.registry.listener +localhost:[1-9]`)
}

// freezingNet makes a node ignore its new connections once isFrozen is set.
type freezingNet struct {
	env.Net
	isFrozen *atomic.Bool
}

func (n freezingNet) Listen(ctx context.Context, address string) (net.Listener, error) {
	ln, err := n.Net.Listen(ctx, address)
	if err != nil {
		return nil, err
	}
	return freezingListener{ln, n.isFrozen}, nil
}

type freezingListener struct {
	net.Listener
	isFrozen *atomic.Bool
}

func (l freezingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || !l.isFrozen.Load() {
			return conn, err
		}
		defer conn.Close() // when the listener closes
	}
}

// startTwoBrokers starts the only controller, which is also broker 1, and broker 2. Each leads one
// partition of the topic t. The shell has both as bootstrap brokers.
func startTwoBrokers(t *testing.T, isFirstFrozen *atomic.Bool) (s shell, stopFirst func()) {
	t.Helper()
	if testing.Short() {
		t.Skip("waits for timeouts")
	}
	t.Parallel()
	options := cluster.BrokerOptions(t, t.TempDir(), "broker.session.timeout.ms=60000")
	options.Env.Net = freezingNet{options.Env.Net, isFirstFrozen}
	first := cluster.StartBroker(t, options)
	second := cluster.JoinBroker(t, first.Info().Bootstrap, "controlled.shutdown.enable=false")
	s = newShell(t, "MOLDAU_BOOTSTRAP="+first.Info().Bootstrap+","+second.Info().Bootstrap)
	s.mustRun("", "topic", "create", "t", "-p", "2", "-r", "1")
	return s, func() { cluster.StopBroker(t, first) }
}

func TestFrozenBrokerCostsOnlyItsOwnFigures(t *testing.T) {
	var isFrozen atomic.Bool
	s, _ := startTwoBrokers(t, &isFrozen)
	isFrozen.Store(true)
	start := time.Now()
	s.expectOutput("topic describe t", exitOK, `(?m)^\d +1 .* - +- +-\n\d +2 .* 0 B$|^\d +2 .* 0 B\n\d +1 .* - +- +-$`)
	const defaultTimeout = 15 * time.Second
	if took := time.Since(start); took > defaultTimeout {
		t.Errorf("topic describe took %s", took)
	}
}

func TestCommandsWithoutAQuorum(t *testing.T) {
	s, stopController := startTwoBrokers(t, new(atomic.Bool))
	stopController()
	s.expectOutput("topic list", exitOK, `t +2 +1 +1 offline`)
	// The second broker may have learned that the first is fenced. Neither hint blames the bootstrap address.
	s.expectOutput("config describe broker 1", exitFailed, `hint: (the cluster advertises this|list brokers)`)
	s.expectOutput("cluster elect --without 1", exitFailed, `the metadata quorum has no leader`)
}
