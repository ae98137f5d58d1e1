package subject

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Moldau is one run of the binary, for measurements of its own: starts, and what it tells on its status pages.
type Moldau struct {
	Process
	Address string        // host:port for clients
	Started time.Time     // when the process was started
	Opened  time.Duration // how long its port took from then
	status  string
}

// StartMoldau runs the binary on dir with further settings (key=value) and waits for its port. What it logs goes to the standard error.
func StartMoldau(binary, dir string, settings ...string) (*Moldau, error) {
	kafka, err := freePort()
	if err != nil {
		return nil, err
	}
	status, err := freePort()
	if err != nil {
		return nil, err
	}
	m := &Moldau{Address: "127.0.0.1:" + kafka, status: "127.0.0.1:" + status}
	if m.command, err = serveCommand(binary, m.Address, dir, append([]string{"moldau.http.listener=" + m.status}, settings...)); err != nil {
		return nil, err
	}
	m.command.Stderr = os.Stderr
	m.Started = time.Now()
	if err := m.start(); err != nil {
		return nil, err
	}
	for time.Since(m.Started) < 30*time.Second {
		if conn, err := net.Dial("tcp", m.Address); err == nil {
			m.Opened = time.Since(m.Started)
			return m, conn.Close()
		}
		time.Sleep(500 * time.Microsecond)
	}
	m.Kill()
	return nil, fmt.Errorf("%s did not open its port in 30 s", binary)
}

// serveCommand is the command that runs the binary.
func serveCommand(binary, address, dir string, settings []string) (*exec.Cmd, error) {
	if _, err := os.Stat(binary); err != nil {
		return nil, fmt.Errorf("there is no binary %s: run make build first, or name another by -moldau", binary)
	}
	args := []string{"serve", "--set", "listeners=PLAINTEXT://" + address, "--set", "log.dirs=" + dir}
	for _, s := range settings {
		args = append(args, "--set", s)
	}
	c := exec.Command(binary, args...)
	// Without MOLDAU_*, which would be taken for configuration.
	c.Env = slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, "MOLDAU_") || strings.HasPrefix(kv, "KAFKA_") || strings.HasPrefix(kv, "CLUSTER_ID=")
	})
	return c, nil
}

// AwaitReady waits until /readyz says that every partition serves.
func (m *Moldau) AwaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		if code, _, err := m.get("/readyz"); err == nil && code == http.StatusOK {
			return nil
		}
		time.Sleep(2 * time.Millisecond) // that port opens a little later than the other
	}
	return fmt.Errorf("not every partition serves: %w", ctx.Err())
}

// Metric is the value of a metric that has no labels.
func (m *Moldau) Metric(name string) (float64, error) {
	_, text, err := m.get("/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("/metrics has no %s", name)
}

func (m *Moldau) get(path string) (code int, text string, err error) {
	resp, err := http.Get("http://" + m.status + path)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}
