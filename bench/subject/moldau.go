package subject

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
)

// Moldau is a Moldau process for benchmarks that measure its startup or read its HTTP metrics.
type Moldau struct {
	Process
	Address string        // host:port for clients
	Started time.Time     // when the process was started
	Opened  time.Duration // time from Started until the port accepted connections
	status  string        // host:port of the HTTP listener
}

// StartMoldau starts the binary on dir with extra settings (key=value) and waits for its port to
// open. Its log goes to standard error.
func StartMoldau(binary, dir string, settings ...string) (*Moldau, error) {
	ports, err := FreePorts(2)
	if err != nil {
		return nil, err
	}
	m := &Moldau{Address: "127.0.0.1:" + ports[0], status: "127.0.0.1:" + ports[1]}
	command, err := serveCommand(binary, m.Address, dir,
		append([]string{"moldau.http.listener=" + m.status}, settings...))
	if err != nil {
		return nil, err
	}
	command.Stderr = os.Stderr
	m.Started = time.Now()
	if err := m.start(command); err != nil {
		return nil, err
	}
	if err := m.child.AwaitPort(m.Address, poll.Every(500*time.Microsecond).For(30*time.Second)); err != nil {
		return nil, fmt.Errorf("start %s: %w", binary, err) // the process has exited or was killed
	}
	m.Opened = time.Since(m.Started)
	return m, nil
}

// serveCommand returns the command that runs the broker.
func serveCommand(binary, address, dir string, settings []string) (*exec.Cmd, error) {
	if _, err := os.Stat(binary); err != nil {
		return nil, fmt.Errorf("binary %s not found: run make build first, or set -moldau", binary)
	}
	configs := append([]string{"listeners=PLAINTEXT://" + address, "log.dirs=" + dir}, settings...)
	return process.ServeCommand(binary, configs...), nil
}

// AwaitReady waits until /readyz reports that all partitions are online.
func (m *Moldau) AwaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		if code, _, err := m.get("/readyz"); err == nil && code == http.StatusOK {
			return nil
		}
		time.Sleep(2 * time.Millisecond) // the HTTP port opens slightly after the Kafka port
	}
	return fmt.Errorf("not all partitions are online: %w", ctx.Err())
}

// BytesByTopic returns the bytes that were produced to each topic since the start.
func (m *Moldau) BytesByTopic() (map[string]float64, error) {
	_, text, err := m.get("/metrics")
	if err != nil {
		return nil, err
	}
	byTopic := make(map[string]float64)
	for _, match := range regexp.MustCompile(`_bytesin_total\{topic="(.+)"\} (.+)`).FindAllStringSubmatch(text, -1) {
		if byTopic[match[1]], err = strconv.ParseFloat(match[2], 64); err != nil {
			return nil, err
		}
	}
	return byTopic, nil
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
