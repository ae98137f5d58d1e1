// Package subject runs the broker under test for the black-box tests. By default it builds Moldau
// from this source tree and runs it as a separate process.
//
// With MOLDAU_TEST_BOOTSTRAP=host:port the tests use an external broker instead, which may be
// Moldau or another implementation. Tests that must start or kill the broker are then skipped. With
// MOLDAU_TEST_BINARY=path the given binary, such as a release or a race-detector build, is run
// instead of a fresh build.
package subject

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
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

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/freeport"
)

// ExternalAddress returns the broker address in MOLDAU_TEST_BOOTSTRAP, or "" if it is not set.
func ExternalAddress() string { return os.Getenv("MOLDAU_TEST_BOOTSTRAP") }

// SkipIfExternal skips the test if the broker is external. Tests that start, kill or inspect the
// broker call it.
func SkipIfExternal(t testing.TB) {
	t.Helper()
	if a := ExternalAddress(); a != "" {
		t.Skipf("this test must start its own broker, but MOLDAU_TEST_BOOTSTRAP is set to %s", a)
	}
}

// built caches the path of the moldau binary, which is built in a temporary directory.
var built struct {
	sync.Mutex
	path string
}

// binary returns the path of the moldau binary, building it at most once per test process.
func binary() (string, error) {
	if path := os.Getenv("MOLDAU_TEST_BINARY"); path != "" {
		return path, nil
	}
	built.Lock()
	defer built.Unlock()
	if built.path != "" {
		return built.path, nil
	}
	root, err := process.ModuleRoot()
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "moldau-test-")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "moldau")
	if err := build(root, root, path); err != nil {
		_ = os.RemoveAll(dir) // best-effort cleanup
		return "", err
	}
	built.path = path
	return path, nil
}

// HasRaceDetector reports whether the program under test was built with -race.
func HasRaceDetector() bool {
	info, err := buildinfo.ReadFile(os.Getenv("MOLDAU_TEST_BINARY"))
	return err == nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// buildIceberg puts moldau-iceberg beside the moldau binary, unless it is there.
var buildIceberg = sync.OnceValue(func() error {
	moldau, err := binary()
	if err != nil {
		return err
	}
	path := filepath.Join(filepath.Dir(moldau), "moldau-iceberg")
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	root, err := process.ModuleRoot()
	if err != nil {
		return err
	}
	return build(root, filepath.Join(root, "iceberg"), path)
})

// InstallIceberg makes `moldau iceberg sink` work.
func InstallIceberg(t testing.TB) {
	t.Helper()
	if err := buildIceberg(); err != nil {
		t.Fatal(err)
	}
}

// build brings a program of a module up to date in bin/test, and copies it to path. All test
// processes share that file, so only the first of them compiles and links. The copy stays as it is
// if the source changes during the test.
func build(root, module, path string) error {
	program := filepath.Base(path)
	shared := filepath.Join(root, "bin", "test", program)
	if err := os.MkdirAll(filepath.Dir(shared), 0o755); err != nil {
		return err
	}
	lock, err := os.Create(shared + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	if err := runIn(module, "go", "build", "-o", shared, "./cmd/"+program); err != nil {
		return err
	}
	// If this process wrote the copy, a child that it forks meanwhile would hold the file open for
	// writing, and running it would fail with ETXTBSY.
	return runIn(root, "cp", shared, path)
}

// shared holds the broker that all tests of one test process share.
var shared struct {
	sync.Mutex
	broker *Broker
}

// Main runs the tests of a package, then stops the shared broker and removes the built binary:
//
//	func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }
func Main(m *testing.M) int {
	code := m.Run()
	shared.Lock()
	defer shared.Unlock()
	if shared.broker != nil {
		shared.broker.Kill()
		if code != 0 {
			fmt.Printf("tail of the broker log:\n%s\n", shared.broker.output.Tail())
		}
		_ = os.RemoveAll(shared.broker.Dir) // best-effort cleanup
	}
	if built.path != "" {
		_ = os.RemoveAll(filepath.Dir(built.path)) // best-effort cleanup
	}
	return code
}

// Address returns the host:port of the external broker if there is one, otherwise that of the
// shared broker, which is started on first use.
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
		// With the default values, many tests would spend most of their time waiting.
		b, err := launch(dir, []string{
			"group.initial.rebalance.delay.ms=0", "group.consumer.heartbeat.interval.ms=300",
		})
		if err != nil {
			_ = os.RemoveAll(dir) // best-effort cleanup
			t.Fatal(err)
		}
		shared.broker = b
	}
	return shared.broker.Address
}

// Broker is a Moldau process that belongs to a single test.
type Broker struct {
	Address string // host:port; stable across restarts
	Dir     string // log.dirs
	Binary  string // of the next start; empty for the build under test

	configs []string
	place   func(*exec.Cmd)  // moves the process to another host; nil on this one
	process *process.Process // the latest run
	output  process.Output   // of all runs
}

// Start runs a broker on the log directory dir until the test ends. Each config is "key=value",
// in which "<address>" stands for the broker's Address.
func Start(t testing.TB, dir string, configs ...string) *Broker {
	t.Helper()
	SkipIfExternal(t)
	b, err := launch(dir, configs)
	if err != nil {
		t.Fatal(err)
	}
	b.killAtEnd(t)
	return b
}

func (b *Broker) killAtEnd(t testing.TB) {
	t.Cleanup(func() {
		b.Kill()
		if t.Failed() {
			t.Logf("tail of the log of the broker at %s:\n%s", b.Address, b.output.Tail())
		}
	})
}

func launch(dir string, configs []string) (*Broker, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return nil, err
	}
	b := &Broker{Address: addresses[0], Dir: dir, configs: configs}
	return b, b.startProcess()
}

// StartWithSASL is like Start, with a second listener named CLIENT that uses SASL_PLAINTEXT. It
// returns the address of that listener once the broker serves clients. Broker.Address needs no login.
func StartWithSASL(t testing.TB, configs ...string) (b *Broker, saslAddress string) {
	t.Helper()
	SkipIfExternal(t)
	addresses, err := freeAddresses(2)
	if err != nil {
		t.Fatal(err)
	}
	b = &Broker{
		Address: addresses[0],
		Dir:     t.TempDir(),
		configs: append([]string{
			"listeners=CLIENT://" + addresses[1] + ",PLAINTEXT://" + addresses[0],
			"listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
		}, configs...),
	}
	if err := b.startProcess(); err != nil {
		t.Fatal(err)
	}
	b.killAtEnd(t)
	CreateTopic(t, b.Address, 1) // waits for the start
	return b, addresses[1]
}

// freeAddresses returns n different loopback addresses on which nothing listens.
func freeAddresses(n int) (addresses []string, err error) {
	ports, err := freeport.Reserve(n)
	for _, port := range ports {
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", port))
	}
	return addresses, err
}

// startTimeout bounds the time from process start until the port accepts connections. It is far
// above the documented startup time because the machine may be busy.
const startTimeout = time.Minute

func (b *Broker) binary() (string, error) {
	if b.Binary != "" {
		return b.Binary, nil
	}
	return binary()
}

func (b *Broker) startProcess() error {
	path, err := b.binary()
	if err != nil {
		return err
	}
	configs := []string{"listeners=PLAINTEXT://" + b.Address, "log.dirs=" + b.Dir, "moldau.http.listener="}
	for _, config := range b.configs {
		configs = append(configs, strings.ReplaceAll(config, "<address>", b.Address))
	}
	command := process.ServeCommand(path, configs...)
	if b.place != nil {
		b.place(command)
	}
	command.Stdout, command.Stderr = &b.output, &b.output
	started, err := process.Start(command)
	if err != nil {
		return fmt.Errorf("start moldau: %w", err)
	}
	b.process = started
	if err := b.process.AwaitPort(b.Address, poll.Every(2*time.Millisecond).For(startTimeout)); err != nil {
		return fmt.Errorf("start moldau: %w:\n%s", err, b.output.Tail()) // it has exited or was killed
	}
	return nil
}

// Kill sends SIGKILL to the broker and waits for it to exit.
func (b *Broker) Kill() { b.process.Kill() }

// Stop shuts the broker down with SIGTERM. It fails the test unless the broker exits with code 0
// within a minute.
func (b *Broker) Stop(t testing.TB) {
	t.Helper()
	if b.process.HasExited() {
		t.Fatalf("moldau exited before it was stopped:\n%s", b.output.Tail())
	}
	if !b.process.Terminate(time.Minute) {
		t.Fatalf("moldau did not stop within a minute:\n%s", b.output.Tail())
	}
	if code := b.process.Wait().ExitCode(); code != 0 {
		t.Errorf("moldau exited with code %d after SIGTERM:\n%s", code, b.output.Tail())
	}
}

// Restart starts the broker again after Kill or Stop, on the same address and directory. The
// configs are added to the earlier ones.
func (b *Broker) Restart(t testing.TB, configs ...string) {
	t.Helper()
	b.configs = append(b.configs, configs...)
	if err := b.startProcess(); err != nil {
		t.Fatal(err)
	}
}

// UseTransactionsV1 downgrades the transaction.version feature to 1.
func (b *Broker) UseTransactionsV1(t testing.TB) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	r := kmsg.NewPtrUpdateFeaturesRequest()
	const safeDowngrade = 2
	r.FeatureUpdates = append(r.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{
		Feature:         "transaction.version",
		MaxVersionLevel: 1,
		UpgradeType:     safeDowngrade,
	})
	resp, err := r.RequestWith(t.Context(), client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// PID returns the ID of the broker process.
func (b *Broker) PID() int { return b.process.PID() }

// Alive reports whether the broker process is running.
func (b *Broker) Alive() bool { return !b.process.HasExited() }

// Output returns everything that the broker has printed, across restarts.
func (b *Broker) Output() string { return b.output.String() }

// RSS returns the current and peak resident set size of the broker in bytes. It requires Linux, and
// a program without the race detector.
func (b *Broker) RSS() (current, peak int64, err error) {
	if HasRaceDetector() {
		return 0, 0, errors.New("the race detector multiplies the broker's memory")
	}
	current, err = process.Memory(b.process.PID(), process.Resident)
	if err != nil {
		return 0, 0, err
	}
	peak, err = process.Memory(b.process.PID(), process.PeakResident)
	return current, peak, err
}

// NewCommand returns a command that runs the moldau binary with args. The caller starts it.
func NewCommand(t testing.TB, ctx context.Context, args ...string) *exec.Cmd {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.CommandContext(ctx, path, args...)
	c.Env = process.Environment()
	return c
}

// RunCommand runs the moldau binary with args and returns its output and exit code. The process is
// killed after two minutes.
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

// CreateTopic creates a uniquely named topic and returns its name. Each config is "key=value".
func CreateTopic(t testing.TB, address string, partitions int32, config ...string) string {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	name := strings.NewReplacer("/", "-", " ", "_", "#",
		"_").Replace(t.Name()) + "-" + strconv.FormatInt(time.Now().UnixNano(), 36)
	configs := map[string]*string{}
	for _, kv := range config {
		k, v, _ := strings.Cut(kv, "=")
		configs[k] = &v
	}
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(ctx, partitions, 1, configs, name); err != nil {
		t.Fatalf("create topic %s: %v", name, err)
	}
	for { // Apache Kafka responds before the metadata has propagated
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

// EndOffsets returns the end offsets of a topic. Like a client, it asks again while a restarted broker
// answers OFFSET_NOT_AVAILABLE.
func EndOffsets(t testing.TB, client *kgo.Client, topic string) (ends kadm.ListedOffsets) {
	t.Helper()
	poll.Every(10*time.Millisecond).UntilNoError(t, topic+" has end offsets", func() (err error) {
		ends, err = kadm.NewClient(client).ListEndOffsets(t.Context(), topic)
		return errors.Join(err, ends.Error())
	})
	return ends
}

// AwaitMarkers waits until no transaction is open in the topics. The coordinator acknowledges a commit
// before it writes the markers, so the last stable offsets may not yet cover a committed transaction.
func AwaitMarkers(t testing.TB, client *kgo.Client, topics ...string) {
	t.Helper()
	const timeout = 2 * time.Minute
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	admin := kadm.NewClient(client)
	goal := fmt.Sprintf("%q have their transaction markers", topics)
	poll.Every(20*time.Millisecond).For(timeout).UntilNoError(t, goal, func() error {
		stable, stableErr := admin.ListCommittedOffsets(ctx, topics...)
		ends, endErr := admin.ListEndOffsets(ctx, topics...)
		err := errors.Join(stableErr, endErr, stable.Error(), ends.Error())
		ends.Each(func(end kadm.ListedOffset) {
			if at, _ := stable.Lookup(end.Topic, end.Partition); err == nil && at.Offset != end.Offset {
				err = fmt.Errorf("%s-%d has an open transaction at offset %d", end.Topic, end.Partition, at.Offset)
			}
		})
		return err
	})
}
