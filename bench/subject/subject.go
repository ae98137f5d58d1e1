// Package subject starts the brokers under test: Moldau, Apache Kafka and the baseline server
// (bench/floor). It also provides the flags, statistics, warm-up and output formatting that the
// benchmark commands share.
package subject

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/loadgen"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/internal/testkit/wan"
)

// Subject is a running broker under test.
type Subject struct {
	Process
	Name     string
	Endpoint loadgen.Cluster // sends requests, with this broker as the bootstrap server
	Dir      string          // parent of the data directory

	newCommand func() (*exec.Cmd, error)
	network    *wan.Network // nil unless the broker has a host of its own
	host       int
}

// Options configures Start.
type Options struct {
	Moldau   string // path of the binary; if empty, it is built from source
	Baseline string // path of another Moldau binary, which runs the subject "baseline"
	Kafka    string // result of BuildKafka; if empty, it is built
	Heap     string // Kafka's Java heap
	Sync     Syncing
	// Settings are broker configs as key=value. Moldau and Kafka accept the same keys.
	Settings []string
	// TLS encrypts the connections of clients and followers, for Moldau and Kafka. It excludes Proxied.
	TLS bool
	// IsSingleNode makes StartCluster start only one node, whose topics have one replica.
	IsSingleNode bool
	// Proxied puts the traffic between the brokers through proxies. Only StartCluster supports it.
	Proxied bool
	// Network, if it is not nil, has the hosts of the brokers. Start uses the given Host, and StartCluster
	// the one with each node's ID.
	Network *wan.Network
	Host    int

	dial func(context.Context, string) (net.Conn, error) // nil without TLS
}

// ip returns the address on which a broker listens.
func (o Options) ip() string {
	if o.Network == nil {
		return "127.0.0.1"
	}
	return o.Network.IP(o.Host)
}

// Start starts the named broker with its data under dir and waits until it responds. The caller
// must stop it.
func Start(ctx context.Context, name string, o Options, dir string) (*Subject, error) {
	dir = filepath.Join(dir, name)
	binary, err := buildSubject(name, o, dir)
	if err != nil {
		return nil, err
	}
	ports, err := FreePorts(1)
	if err != nil {
		return nil, err
	}
	if err := o.prepareTLS(dir); err != nil {
		return nil, err
	}
	s := newSubject(name, binary, ports[0], o, dir)
	return s, s.Launch(ctx)
}

// buildSubject returns the program that runs the named broker, and builds it in dir if necessary.
func buildSubject(name string, o Options, dir string) (string, error) {
	switch {
	case name == "moldau" && o.Moldau != "":
		return o.Moldau, nil
	case name == "moldau":
		return Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau")
	case name == "baseline" && o.Baseline != "":
		return o.Baseline, nil
	case name == "kafka" && o.Kafka != "":
		return o.Kafka, nil
	case name == "kafka":
		return BuildKafka(dir)
	case name == "floor":
		return Build(filepath.Join(dir, "floor"), ".", "./bench/floor")
	}
	return "", errors.New("unknown subject: use moldau, kafka or floor")
}

// BuildKafka builds the program that runs Apache Kafka in dir, and returns its path.
func BuildKafka(dir string) (string, error) {
	return Build(filepath.Join(dir, "run-kafka"), "test" /* module */, "./support/peers/kafka")
}

// newSubject returns a broker that is not running yet.
func newSubject(name, binary, port string, o Options, dir string) *Subject {
	address := o.ip() + ":" + port
	data := filepath.Join(dir, "data")
	o.Settings = append(o.Sync.settings(name), o.Settings...)
	// Keeping a workload's deleted topic would flush it during the next.
	const keepNothing = "moldau.undelete.retention.ms=0"
	if name == "moldau" || name == "baseline" {
		o.Settings = append([]string{keepNothing}, o.Settings...)
	}
	return &Subject{
		Name:     name,
		Endpoint: loadgen.Cluster{Address: address, Dial: o.dial},
		Dir:      dir,
		network:  o.Network,
		host:     o.Host,
		newCommand: func() (*exec.Cmd, error) {
			switch name {
			case "moldau", "baseline":
				return serveCommand(binary, address, data, append([]string{"moldau.http.listener="}, o.Settings...))
			case "kafka":
				args := []string{
					"-dir", dir, "-port", port, "-heap", o.Heap,
					// The workloads delete their topics, and these make Kafka free the space soon.
					// Moldau skips its delay by itself if the disk is nearly full.
					"log.segment.delete.delay.ms=1000", "log.initial.task.delay.ms=1000",
				}
				return exec.Command(binary, append(args, o.Settings...)...), nil
			}
			return exec.Command(binary, "-listen", address, "-dir", data), nil
		},
	}
}

// startTimeout limits a broker's startup, which may include downloading Kafka.
const startTimeout = 5 * time.Minute

// Launch starts the broker's process, again after Crash, and waits until it responds.
func (s *Subject) Launch(ctx context.Context) (err error) {
	command, err := s.newCommand()
	if err != nil {
		return err
	}
	if s.network != nil {
		s.network.Place(s.host, command)
	}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(s.Dir, "output.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	command.Stderr = log
	var ready io.Reader
	if s.Name == "kafka" { // run-kafka starts the broker as a child and prints its PID
		if ready, err = command.StdoutPipe(); err != nil {
			return err
		}
	} else {
		command.Stdout = log
	}
	if err := s.start(command); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if ready != nil {
		stopWatching := context.AfterFunc(ctx, s.child.Kill) // ends the read
		line, _ := bufio.NewReader(ready).ReadString('\n')
		stopWatching()
		// The PID is the last of three words. Anything else means that the wrapper has failed.
		f := strings.Fields(line)
		if len(f) == 3 {
			s.PID, err = strconv.Atoi(f[2])
		}
		if len(f) != 3 || err != nil {
			s.Kill() // it has failed already
			text, _ := os.ReadFile(log.Name())
			return fmt.Errorf("startup failed; output:\n%s", text)
		}
	}
	exited := s.Exited()
	go func() { // ends with ctx, at the end of Launch
		select {
		case <-exited:
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := s.Endpoint.Await(ctx); err != nil {
		s.Stop()
		text, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%w; output:\n%s", err, text)
	}
	return nil
}

// Build compiles pkg to binary and returns that path. module is the directory of the Go module,
// relative to the repository root.
func Build(binary, module, pkg string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	c := exec.Command("go", "build", "-ldflags=-s -w", "-o", binary, pkg) // stripped, as make build does
	c.Dir = filepath.Join(root, module)
	if out, err := c.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", pkg, err, out)
	}
	return binary, nil
}

// Root returns the root directory of this repository.
func Root() (string, error) { return process.ModuleRoot() }

// FreePorts returns n different ports that are not in use.
func FreePorts(n int) (ports []string, err error) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		ports = append(ports, strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	}
	return ports, nil
}
