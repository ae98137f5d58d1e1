// Package subject runs the broker under test for the black-box tests: Moldau, built from the tree that these tests are
// part of, as a process of its own. With MOLDAU_TEST_BOOTSTRAP=host:port the tests go against that broker instead, be it
// ours or another's, and those that must start and kill the broker themselves are skipped. With MOLDAU_TEST_BINARY=path
// that binary is run instead of one that is built: one with the race detector, or a release.
package subject

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ExternalAddress is the address of the broker that is given from outside, "" when there is none.
func ExternalAddress() string { return os.Getenv("MOLDAU_TEST_BOOTSTRAP") }

// SkipIfExternal skips a test that starts, kills or looks into the broker, when that is given from outside.
func SkipIfExternal(t testing.TB) {
	t.Helper()
	if a := ExternalAddress(); a != "" {
		t.Skipf("this test needs a broker of its own, and MOLDAU_TEST_BOOTSTRAP says %s", a)
	}
}

// built is the binary that the tests of one program run, in a temporary directory.
var built struct {
	sync.Mutex
	path string
}

// binary builds moldau, once per test program.
func binary() (string, error) {
	if path := os.Getenv("MOLDAU_TEST_BINARY"); path != "" {
		return path, nil
	}
	built.Lock()
	defer built.Unlock()
	if built.path != "" {
		return built.path, nil
	}
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/moldau/moldau").Output()
	if err != nil {
		return "", fmt.Errorf("find the module of the broker: %w", err)
	}
	dir, err := os.MkdirTemp("", "moldau-test-")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "moldau")
	build := exec.Command("go", "build", "-o", path, "./cmd/moldau")
	build.Dir = strings.TrimSpace(string(root))
	if out, err := build.CombinedOutput(); err != nil {
		_ = os.RemoveAll(dir) // empty, and temporary
		return "", fmt.Errorf("build moldau: %w\n%s", err, out)
	}
	built.path = path
	return path, nil
}

// shared is the broker that the tests of one program use together.
var shared struct {
	sync.Mutex
	broker *Broker
}

// Main runs the tests of a package and then stops what they shared:
//
//	func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }
func Main(m *testing.M) int {
	code := m.Run()
	shared.Lock()
	defer shared.Unlock()
	if shared.broker != nil {
		shared.broker.kill()
		if code != 0 {
			fmt.Printf("the end of the broker's log:\n%s\n", shared.broker.output.tail())
		}
		_ = os.RemoveAll(shared.broker.Dir) // a temporary directory
	}
	if built.path != "" {
		_ = os.RemoveAll(filepath.Dir(built.path)) // another one
	}
	return code
}

// Address returns where the broker under test serves: the one from outside, or one that the tests of a program share.
func Address(t testing.TB) string {
	t.Helper()
	if a := ExternalAddress(); a != "" {
		return a
	}
	shared.Lock()
	defer shared.Unlock()
	if shared.broker == nil {
		dir, err := os.MkdirTemp("", "moldau-data-")
		if err != nil {
			t.Fatal(err)
		}
		// By default most of the time of many a test would be waiting for these.
		b, err := launch(dir, []string{"group.initial.rebalance.delay.ms=0", "group.consumer.heartbeat.interval.ms=300"})
		if err != nil {
			_ = os.RemoveAll(dir) // a temporary directory
			t.Fatal(err)
		}
		shared.broker = b
	}
	return shared.broker.Address
}

// Broker is a Moldau of one test's own.
type Broker struct {
	Address string // host:port; stays the same over restarts
	Dir     string // log.dirs

	configs []string
	command *exec.Cmd
	exited  chan struct{}
	output  *outputBuffer
}

// Start runs a Moldau on dir for the length of the test, with more settings, key=value each.
func Start(t testing.TB, dir string, configs ...string) *Broker {
	t.Helper()
	SkipIfExternal(t)
	b, err := launch(dir, configs)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		b.kill()
		if t.Failed() {
			t.Logf("the end of the broker's log:\n%s", b.output.tail())
		}
	})
	return b
}

func launch(dir string, configs []string) (*Broker, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	address := l.Addr().String()
	if err := l.Close(); err != nil {
		return nil, err
	}
	b := &Broker{Address: address, Dir: dir, configs: configs, output: &outputBuffer{}}
	return b, b.startProcess()
}

// startTimeout bounds the time from the start of the process to an open port. It is far more than is promised: the
// machine may be busy.
const startTimeout = 20 * time.Second

func (b *Broker) startProcess() error {
	path, err := binary()
	if err != nil {
		return err
	}
	args := []string{"serve"}
	for _, kv := range append([]string{"listeners=PLAINTEXT://" + b.Address, "log.dirs=" + b.Dir, "moldau.http.listener="}, b.configs...) {
		args = append(args, "--set", kv)
	}
	b.command = exec.Command(path, args...)
	b.command.Env = environment()
	b.command.Stdout, b.command.Stderr = b.output, b.output
	if err := b.command.Start(); err != nil {
		return fmt.Errorf("start moldau: %w", err)
	}
	exited := make(chan struct{})
	b.exited = exited
	command := b.command
	go func() { // ends with the process
		_ = command.Wait() // how it ended stands in its log
		close(exited)
	}()
	for start := time.Now(); time.Since(start) < startTimeout; time.Sleep(2 * time.Millisecond) {
		c, err := net.Dial("tcp", b.Address)
		if err == nil {
			return c.Close()
		}
		select {
		case <-exited:
			return fmt.Errorf("moldau has stopped before its port was open:\n%s", b.output.tail())
		default:
		}
	}
	b.kill()
	return fmt.Errorf("moldau has not opened its port in %v:\n%s", startTimeout, b.output.tail())
}

// environment is ours without the variables that the broker would take for its configuration.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, "MOLDAU_") || strings.HasPrefix(kv, "KAFKA_") || strings.HasPrefix(kv, "CLUSTER_ID=")
	})
}

func (b *Broker) kill() {
	_ = b.command.Process.Kill() // one that has gone has ended
	<-b.exited
}

// Kill ends the broker as kill -9 does, and waits for its end.
func (b *Broker) Kill() { b.kill() }

// Stop ends the broker cleanly, by SIGTERM.
func (b *Broker) Stop(t testing.TB) {
	t.Helper()
	if err := b.command.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case <-b.exited:
	case <-time.After(30 * time.Second):
		t.Fatalf("moldau does not stop within 30 s:\n%s", b.output.tail())
	}
	if code := b.command.ProcessState.ExitCode(); code != 0 {
		t.Errorf("moldau ended with exit code %d after SIGTERM:\n%s", code, b.output.tail())
	}
}

// Restart runs the broker again, on the same address and directory, after Kill or Stop, with more settings.
func (b *Broker) Restart(t testing.TB, configs ...string) {
	t.Helper()
	b.configs = append(b.configs, configs...)
	if err := b.startProcess(); err != nil {
		t.Fatal(err)
	}
}

// UseTransactionsV1 has transactions be of version 1 from now on.
func (b *Broker) UseTransactionsV1(t testing.TB) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	r := kmsg.NewPtrUpdateFeaturesRequest()
	const safeDowngrade = 2
	r.FeatureUpdates = append(r.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{Feature: "transaction.version", MaxVersionLevel: 1, UpgradeType: safeDowngrade})
	resp, err := r.RequestWith(t.Context(), client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Alive reports whether the process runs.
func (b *Broker) Alive() bool {
	select {
	case <-b.exited:
		return false
	default:
		return true
	}
}

// Output is all that the broker has printed, over its restarts.
func (b *Broker) Output() string {
	b.output.mu.Lock()
	defer b.output.mu.Unlock()
	return b.output.text.String()
}

// RSS is the memory of the process in bytes, now and at its highest; it needs Linux.
func (b *Broker) RSS() (current, peak int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.command.Process.Pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range bytes.Lines(text) {
		name, rest, _ := bytes.Cut(line, []byte(":"))
		f := bytes.Fields(rest)
		if len(f) == 0 {
			continue
		}
		kib, _ := strconv.ParseInt(string(f[0]), 10, 64)
		switch string(name) {
		case "VmRSS":
			current = kib << 10
		case "VmHWM":
			peak = kib << 10
		}
	}
	if peak == 0 {
		return 0, 0, errors.New("no VmHWM in the process's status")
	}
	return current, peak, nil
}

// NewCommand is another command of the binary under test, to be started.
func NewCommand(t testing.TB, ctx context.Context, args ...string) *exec.Cmd {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.CommandContext(ctx, path, args...)
	c.Env = environment()
	return c
}

// RunCommand runs another command of the binary under test, to its end.
func RunCommand(t testing.TB, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := NewCommand(t, ctx, args...)
	var out, errs bytes.Buffer
	c.Stdout, c.Stderr = &out, &errs
	err := c.Run()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		t.Fatalf("moldau %s: %v", strings.Join(args, " "), err)
	}
	return out.String(), errs.String(), c.ProcessState.ExitCode()
}

// CreateTopic creates a topic with a name of its own, with configuration key=value each, and returns the name.
func CreateTopic(t testing.TB, address string, partitions int32, config ...string) string {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	name := strings.NewReplacer("/", "-", " ", "_", "#", "_").Replace(t.Name()) + "-" + strconv.FormatInt(time.Now().UnixNano(), 36)
	configs := map[string]*string{}
	for _, kv := range config {
		k, v, _ := strings.Cut(kv, "=")
		configs[k] = &v
	}
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(ctx, partitions, 1, configs, name); err != nil {
		t.Fatalf("create topic %s: %v", name, err)
	}
	for { // Apache Kafka answers before each broker knows the topic
		topics, err := admin.ListTopics(ctx, name)
		if err != nil {
			t.Fatalf("wait for topic %s: %v", name, err)
		}
		if topics[name].Err == nil && len(topics[name].Partitions) == int(partitions) {
			return name
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// outputBuffer keeps what a process prints.
type outputBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *outputBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *outputBuffer) tail() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.text.Bytes()
	return string(b[max(0, len(b)-6000):])
}
