package cli

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/serve"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

func writeStartupFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "startup.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startWithFile starts a broker that applies a file.
func startWithFile(t *testing.T, path, dir string, settings ...string) (*broker.Broker, *apply.Startup) {
	t.Helper()
	manifest, err := serve.LoadStartupFile(path, "" /* createTopics */, command.Environ{"SHOP_PASSWORD=hunter2"})
	if err != nil {
		t.Fatal(err)
	}
	startup := apply.NewStartup(manifest, slog.New(slog.DiscardHandler))
	options := cluster.BrokerOptions(t, dir, settings...)
	options.StartupTask = serve.StartupApplier{Startup: startup}
	return cluster.StartBroker(t, options), startup
}

func TestSecuredNodesApplyAtStartup(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers")
	}
	t.Parallel()
	file := strings.Replace(shopFile, "    partitions: 2\n", "    partitions: 2\n    replicationFactor: 3\n", 1)
	path := writeStartupFile(t, file)
	settings := []string{
		"listeners=SASL_PLAINTEXT://127.0.0.1:0", "inter.broker.listener.name=SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-512", "moldau.sasl.initial.users=admin:secret",
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required " +
			`username="node" password="x";`,
		"authorizer.class.name=" + config.StandardAuthorizer, "super.users=User:node;User:admin",
		"moldau.http.listener=127.0.0.1:0", "moldau.schema.registry.listener=127.0.0.1:0",
		"offsets.topic.num.partitions=3", "share.coordinator.state.topic.num.partitions=3",
	}
	first, startup := startWithFile(t, path, t.TempDir(), settings...)
	resp, err := http.Get("http://" + first.Info().HTTP + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("/readyz while brokers are missing: %s", resp.Status)
	}
	startups := []*apply.Startup{startup}
	settings = append(settings, config.JoinKey+"="+first.Info().Bootstrap)
	for range 2 {
		_, startup := startWithFile(t, path, t.TempDir(), settings...)
		startups = append(startups, startup)
	}
	for _, startup := range startups {
		<-startup.Settled()
		if warnings := startup.Warnings(); warnings != nil {
			t.Error(warnings)
		}
	}
	s := newShell(t, "MOLDAU_BOOTSTRAP="+first.Info().Bootstrap, "MOLDAU_REGISTRY="+first.Info().Registry,
		"MOLDAU_SASL_PASSWORD=secret", "SHOP_PASSWORD=hunter2")
	s.apply(file, "--check --sasl-username admin", exitOK, "no changes")
}

// An operator may have changed the cluster since the file was written.
func TestStartupSkipsWhatNeedsAConfirmation(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	dir := t.TempDir()
	b := cluster.StartBroker(t, cluster.BrokerOptions(t, dir))
	s := newShell(t, "MOLDAU_BOOTSTRAP="+b.Info().Bootstrap)
	s.mustRun("", "topic", "create", "a", "b", "-p", "2")
	s.mustRun("x\n", "produce", "a")
	cluster.StopBroker(t, b)

	b, startup := startWithFile(t, writeStartupFile(t, `clusterConfigs: {log.retention.ms: 1h}
topics:
- {name: a, partitions: 3, configs: {retention.ms: 2h, segment.ms: 1d}}
- {name: b, partitions: 1}
- {name: c}
`), dir)
	<-startup.Settled()
	s = newShell(t, "MOLDAU_BOOTSTRAP="+b.Info().Bootstrap)
	_, got, _ := strings.Cut(s.mustRun("", "export"), "\n")
	const want = "topics: - name: a partitions: 2 replicationFactor: 1 configs: segment.ms: 1d " +
		"- name: b partitions: 2 replicationFactor: 1 - name: c partitions: 1 replicationFactor: 1"
	if strings.Join(strings.Fields(got), " ") != want {
		t.Errorf("after the start:\n%s", got)
	}
}

// serveWithFile runs a node until it is ready and has been used.
func serveWithFile(t *testing.T, dir, file, password string, use func(shell)) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	options := cluster.BrokerOptions(t, dir, config.ApplyFileKey+"="+writeStartupFile(t, file),
		"authorizer.class.name="+config.StandardAuthorizer, "super.users=User:ANONYMOUS")
	c := &command.CLI{Env: []string{"SHOP_PASSWORD=" + password}}
	ready := make(chan string, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- serve.RunWithStartupFile(ctx, c, options, func(b *broker.Broker) { ready <- b.Info().Bootstrap })
	}()
	select {
	case err := <-ended:
		return err
	case address := <-ready:
		use(newShell(t, "MOLDAU_BOOTSTRAP="+address, "SHOP_PASSWORD="+password))
	}
	cancel()
	return <-ended
}

func TestRestartsWithAStartupFile(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	const file = `topics: [{name: orders}]
users: [{name: shop, password: {env: SHOP_PASSWORD}}]
acls: [{principal: shop, operations: read, topic: orders}]
`
	dir := t.TempDir()
	serve := func(file, password string, use func(shell)) {
		t.Helper()
		if err := serveWithFile(t, dir, file, password, use); err != nil {
			t.Fatal(err)
		}
	}
	if err := serveWithFile(t, dir, file, "" /* password */, func(shell) {}); err == nil {
		t.Fatal("a first start has ignored the missing password")
	}
	serve(file, "hunter2", func(s shell) {
		s.apply(file, "--check", exitOK)
		s.withEnv("SHOP_PASSWORD=hunter3").apply(
			"topics: []\nacls: []\nusers: [{name: shop, password: {env: SHOP_PASSWORD}}]\n",
			"--prune topics,acls --scope * --yes", exitOK, "applied 3 changes")
	})
	serve(file, "hunter2", func(s shell) {
		s.apply(file, "--check", exitDrift, "+ topic orders", "+ acl", "password: changed")
	})
	serve(file, "" /* password */, func(s shell) {
		if r := s.run("", "cluster", "health"); !strings.Contains(r.stdout, "SHOP_PASSWORD is not set") {
			t.Errorf("the health lacks a warning: %+v", r)
		}
	})
	serve(file, "hunter4", func(s shell) { s.apply(file, "--check", exitOK) })
	serve(file, "hunter2", func(s shell) { // as a node that an update has not reached yet
		s.withEnv("SHOP_PASSWORD=hunter4").apply(file, "--check", exitOK)
	})
}

func TestServeIsReadyAfterItsTopics(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := &command.CLI{Env: []string{config.CreateTopicsVariable + "=a:2:1,b:1:1:compact"}}
	options := cluster.BrokerOptions(t, t.TempDir(), config.ApplyFileKey+"="+writeStartupFile(t, "topics: [{name: c}]"))
	var listed result
	err := serve.RunWithStartupFile(ctx, c, options, func(b *broker.Broker) {
		listed = newShell(t).run("", "topic", "describe", "a", "b", "c", "-b", b.Info().Bootstrap)
		cancel()
	})
	if err != nil || listed.code != exitOK || !strings.Contains(listed.stdout, "compact") {
		t.Errorf("%v: %+v", err, listed)
	}
}

func TestDevAppliesAFile(t *testing.T) {
	if testing.Short() {
		t.Skip("starts brokers")
	}
	t.Parallel()
	withDev(t, func(r devReady) {
		newShell(t, "MOLDAU_BOOTSTRAP="+r.Bootstrap[0]).mustRun("", "topic", "describe", "orders")
	}, "--brokers", "1", "--apply", writeStartupFile(t, "topics: [{name: orders}]"))
	path := writeStartupFile(t, "topics: [{name: a, replicationFactor: 2}]")
	newShell(t).expect("dev --brokers 1 --port 0 --apply "+path, exitFailed, "startup.yaml:1: cannot create topic a")
}
