package archives

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/freeport"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	// centuryMs replaces each period after which a broker would forget something in an archive.
	centuryMs = "3153600000000"
	// keepOffsets does the same for unused offsets.
	keepOffsets = "offsets.retention.minutes=52560000"
	// timeout limits every wait. It is generous because the machine may be busy.
	timeout = 2 * time.Minute
)

// site is the directory of an archive, in which all programs run.
type site struct {
	t   *testing.T
	dir string
}

// node is a cluster of one node.
type node struct {
	site
	broker *subject.Broker
	login  string // the address that needs SASL
}

// start runs a node on a log directory of the site, with new ports.
func (s site) start(logDir string, configs ...string) node {
	s.t.Helper()
	addresses := s.freeAddresses(3)
	controller, login, registry := addresses[0], addresses[1], addresses[2]
	broker := subject.Start(s.t, s.path(logDir), append([]string{
		"node.id=1",
		"listeners=PLAINTEXT://<address>,CONTROLLER://" + controller + ",LOGIN://" + login,
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
		"controller.listener.names=CONTROLLER",
		"controller.quorum.voters=1@" + controller,
		"moldau.schema.registry.listener=" + registry,
		"moldau.http.login.listener.name=PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-512",
		"authorizer.class.name=" + config.StandardAuthorizer,
		"super.users=User:ANONYMOUS",
		"delegation.token.secret.key=a long value that only this test uses",

		"offsets.topic.num.partitions=1",
		"transaction.state.log.num.partitions=1",
		"share.coordinator.state.topic.num.partitions=1",
		"group.initial.rebalance.delay.ms=0",
		"log.retention.check.interval.ms=500",
		"log.cleaner.backoff.ms=500",

		"log.retention.ms=-1",
		"moldau.undelete.retention.ms=" + centuryMs,
		"delegation.token.expiry.time.ms=" + centuryMs,
		"delegation.token.max.lifetime.ms=" + centuryMs,
	}, configs...)...)
	n := node{site: s, broker: broker, login: login}
	poll.Every(50*time.Millisecond).For(timeout).UntilNoError(s.t, logDir+" serves clients", func() error {
		if !broker.Alive() {
			s.t.Fatalf("the node on %s has exited", logDir)
		}
		_, err := n.try("", "topic list --timeout 2s")
		return err
	})
	return n
}

func (s site) startWithBucket(logDir string, configs ...string) node {
	s.t.Helper()
	return s.start(logDir, append(configs, keepOffsets, "moldau.remote.storage.url=file://"+s.path("bucket"))...)
}

// startStandby runs a node whose mirror prod reads from an address.
func (s site) startStandby(logDir, source string) node {
	s.t.Helper()
	return s.start(logDir, keepOffsets, "moldau.mirror.prod.config="+s.tempFile("bootstrap.servers="+source))
}

func (s site) freeAddresses(n int) (addresses []string) {
	ports, err := freeport.Reserve(n)
	s.check(err)
	for _, port := range ports {
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", port))
	}
	return addresses
}

func (s site) path(name string) string { return filepath.Join(s.dir, name) }

// tempFile returns the path of a new file that is no part of the archive.
func (s site) tempFile(text string) string {
	path := filepath.Join(s.t.TempDir(), "file")
	s.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// output runs a command in the site's directory.
func (s site) output(command *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	command.Dir, command.Stderr = s.dir, &stderr
	stdout, err := command.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", command, err, stdout, &stderr)
	}
	return string(stdout), err
}

// execute runs a program that must succeed, and returns its output.
func (s site) execute(program string, args ...string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	stdout, err := s.output(exec.CommandContext(ctx, program, args...))
	s.check(err)
	return strings.TrimSpace(stdout)
}

func (s site) sql(server *peers.Postgres, database, statements string) string {
	s.t.Helper()
	return s.execute(server.Program("psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-f", s.tempFile(statements),
		server.URL(database))
}

// eventually waits until got returns want.
func (s site) eventually(what, want string, got func() string) {
	s.t.Helper()
	poll.Every(100*time.Millisecond).For(timeout).UntilNoError(s.t, what+" is right", func() error {
		if text := got(); text != want {
			return fmt.Errorf("it is %q, want %q", text, want)
		}
		return nil
	})
}

// command returns a moldau command. Spaces separate the arguments in line, but not those in more.
func (n node) command(ctx context.Context, line string, more ...string) *exec.Cmd {
	command := subject.NewCommand(n.t, ctx, append(strings.Fields(line), more...)...)
	command.Env = append(command.Env, "MOLDAU_BOOTSTRAP="+n.broker.Address, "MOLDAU_CONFIG_DIR="+n.dir)
	return command
}

func (n node) try(input, line string, more ...string) (string, error) {
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	command := n.command(ctx, line, more...)
	command.Stdin = strings.NewReader(input)
	return n.output(command)
}

func (n node) run(line string, more ...string) string {
	n.t.Helper()
	stdout, err := n.try("", line, more...)
	n.check(err)
	return stdout
}

// await repeats a command until it prints a text.
func (n node) await(line, text string) {
	n.t.Helper()
	poll.Every(100*time.Millisecond).For(timeout).UntilNoError(n.t, line+" prints "+text, func() error {
		stdout, err := n.try("", line)
		if !strings.Contains(stdout, text) {
			return fmt.Errorf("it prints %q: %w", stdout, err)
		}
		return nil
	})
}

// spawn starts a command that runs until stop is called, and waits until it has logged a text.
func (n node) spawn(logged, line string, more ...string) (stop func()) {
	n.t.Helper()
	var output process.Output
	command := n.command(context.Background(), line, more...)
	command.Stdout, command.Stderr = &output, &output
	p, err := process.Start(command)
	n.check(err)
	n.t.Cleanup(func() {
		p.Kill()
		if n.t.Failed() {
			n.t.Logf("moldau %s:\n%s", line, output.Tail())
		}
	})
	poll.Every(20*time.Millisecond).For(timeout).Until(n.t, line+" logs "+logged, func() bool {
		return strings.Contains(output.String(), logged)
	})
	return func() { p.Terminate(timeout) }
}

// produce writes count records. The verb %[1]d in format stands for a record's number, and a | ends its key.
func (n node) produce(arguments string, count int, format string) {
	n.t.Helper()
	var input strings.Builder
	for i := range count {
		fmt.Fprintf(&input, format+"\n", i)
	}
	_, err := n.try(input.String(), "produce -K | "+arguments)
	n.check(err)
}

// as returns the flags with which a command logs in.
func (n node) as(user, password string) string {
	return fmt.Sprintf(" -b %s --sasl-username=%s --sasl-password-file %s", n.login, user, n.tempFile(password))
}

func (n node) client(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(n.broker.Address))...)
	n.check(err)
	n.t.Cleanup(client.Close)
	return client
}

// beginTransaction writes a record to the topic ledger, and leaves its transaction open.
func (n node) beginTransaction(client *kgo.Client, key string) {
	n.t.Helper()
	n.check(client.BeginTransaction())
	record := &kgo.Record{Topic: "ledger", Key: []byte(key), Value: []byte("entry")}
	n.check(client.ProduceSync(n.t.Context(), record).FirstErr())
}
