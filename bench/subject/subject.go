// Package subject starts the brokers that are measured: Moldau alone, or side by side with Apache Kafka and the floor. It also has what the
// commands that compare them share: flags, medians and how a result is printed.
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

	"github.com/moldau/moldau/bench/load"
)

// Subject is a broker that is measured beside others.
type Subject struct {
	Process
	Name    string
	Cluster load.Cluster
	Dir     string // above its data
}

// Options say how subjects are to run.
type Options struct {
	Moldau string // the binary; empty for one that is built
	Heap   string // Kafka's Java heap
	// Settings are of the broker, as key=value; Moldau and Kafka know the same keys.
	Settings []string
}

// Start runs a subject with its data in a folder of dir and waits until it answers. The caller stops it.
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
	s := &Subject{Name: name, Cluster: load.Cluster{Address: address}, Dir: dir}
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
		return nil, errors.New("there are moldau, kafka and floor only")
	}
	return s, s.launch(ctx, dir)
}

// startTimeout bounds the start of a broker; Kafka may have to be fetched first.
const startTimeout = 5 * time.Minute

func (s *Subject) launch(ctx context.Context, dir string) error {
	log, err := os.Create(filepath.Join(dir, "output.log"))
	if err != nil {
		return err
	}
	s.command.Stderr = log
	var ready io.Reader
	if s.Name == "kafka" { // whose process starts another, the broker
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
			return fmt.Errorf("it says:\n%s", text)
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
		return fmt.Errorf("%w; it says:\n%s", err, text)
	}
	return nil
}

// Build compiles a command of one of the modules of this repository, by the module's folder.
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

// Root is the folder of this repository.
func Root() (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/moldau/moldau").Output()
	if err != nil {
		return "", fmt.Errorf("this command runs inside the repository of Moldau: %w", err)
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
