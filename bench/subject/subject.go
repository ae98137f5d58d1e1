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

	"github.com/moldau/moldau/internal/loadgen"
)

// Subject is a running broker under test.
type Subject struct {
	Process
	Name    string
	Cluster loadgen.Cluster
	Dir     string // parent of the data directory
}

// Options configures Start.
type Options struct {
	Moldau string // path of the binary; if empty, it is built from source
	Heap   string // Kafka's Java heap
	// Settings are broker configs as key=value. Moldau and Kafka accept the same keys.
	Settings []string
}

// Start starts the named broker with its data under dir and waits until it responds. The caller
// must stop it.
func Start(ctx context.Context, name string, o Options, dir string) (*Subject, error) {
	dir = filepath.Join(dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	address := "127.0.0.1:" + port
	s := &Subject{Name: name, Cluster: loadgen.Cluster{Address: address}, Dir: dir}
	switch name {
	case "moldau":
		if o.Moldau == "" {
			if o.Moldau, err = Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
				return nil, err
			}
		}
		if s.command, err = serveCommand(o.Moldau, address, filepath.Join(dir, "data"), append([]string{"moldau.http.listener="}, o.Settings...)); err != nil {
			return nil, err
		}
	case "kafka":
		binary, err := Build(filepath.Join(dir, "run-kafka"), "test", "./peers/kafka")
		if err != nil {
			return nil, err
		}
		s.command = exec.Command(binary, "-dir", dir, "-port", port, "-heap", o.Heap, "log.segment.delete.delay.ms=1000", "log.initial.task.delay.ms=1000")
		s.command.Args = append(s.command.Args, o.Settings...)
	case "floor":
		binary, err := Build(filepath.Join(dir, "floor"), ".", "./bench/floor")
		if err != nil {
			return nil, err
		}
		s.command = exec.Command(binary, "-listen", address, "-dir", filepath.Join(dir, "data"))
	default:
		return nil, errors.New("unknown subject: use moldau, kafka or floor")
	}
	return s, s.launch(ctx, dir)
}

// startTimeout limits a broker's startup, which may include downloading Kafka.
const startTimeout = 5 * time.Minute

func (s *Subject) launch(ctx context.Context, dir string) error {
	log, err := os.Create(filepath.Join(dir, "output.log"))
	if err != nil {
		return err
	}
	s.command.Stderr = log
	var ready io.Reader
	if s.Name == "kafka" { // run-kafka starts the broker as a child and prints its PID
		if ready, err = s.command.StdoutPipe(); err != nil {
			return err
		}
	} else {
		s.command.Stdout = log
	}
	if err := s.start(); err != nil {
		return err
	}
	if ready != nil {
		line, _ := bufio.NewReader(ready).ReadString('\n')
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
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	go func() { // ends with ctx, at the end of launch
		select {
		case <-s.exited:
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := s.Cluster.Await(ctx); err != nil {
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
func Root() (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/moldau/moldau").Output()
	if err != nil {
		return "", fmt.Errorf("this command must run inside the Moldau repository: %w", err)
	}
	return strings.TrimSpace(string(root)), nil
}

func freePort() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	_, port, err := net.SplitHostPort(l.Addr().String())
	return port, err
}
