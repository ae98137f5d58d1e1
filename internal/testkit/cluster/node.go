package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// node is the machine of one broker: its ports, disk and log outlive its processes.
type node struct {
	id                 int
	client, controller *port
	static             map[string]string
	objects            objectstore.Store // shared by all brokers; nil without tiered storage
	log                logTail

	mu struct {
		sync.Mutex
		disk    *memfs.FS
		process *process // nil while the broker is down
	}
}

// process is one run of a broker.
type process struct {
	id      int
	sockets *sockets
	cancel  context.CancelFunc // starts a clean shutdown
	ready   chan struct{}
	ended   chan struct{} // closed after err is set
	err     error
}

const logDir = "/data"

func newNode(id int) (_ *node, err error) {
	n := &node{id: id}
	n.mu.disk = memfs.New()
	if err := errors.Join(n.mu.disk.MkdirAll(logDir), n.mu.disk.SyncDir("/")); err != nil {
		return nil, err
	}
	if n.client, err = reservePort(); err != nil {
		return nil, err
	}
	if n.controller, err = reservePort(); err != nil {
		n.client.release()
		return nil, err
	}
	return n, nil
}

// configure sets the broker's configs, each given as "key=value".
func (n *node) configure(configs []string) error {
	settings, err := config.Merge(nil, nil, append([]string{
		fmt.Sprint("node.id=", n.id), "log.dirs=" + logDir, "moldau.http.listener=",
		"controller.listener.names=CONTROLLER",
		"listeners=PLAINTEXT://" + n.client.address + ",CONTROLLER://" + n.controller.address,
	}, configs...))
	if err != nil {
		return err
	}
	if unknown := settings.UnknownKeys(); len(unknown) > 0 {
		return errors.New(strings.Join(unknown, "; "))
	}
	n.static = settings.Static()
	return nil
}

// launch starts a process on a goroutine of processes, unless one is running.
func (n *node) launch(processes *sync.WaitGroup) *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.process != nil {
		return n.mu.process
	}
	ctx, cancel := context.WithCancel(context.Background())
	e := env.Real()
	p := &process{
		id:      n.id,
		sockets: newSockets(e.Net),
		cancel:  cancel,
		ready:   make(chan struct{}),
		ended:   make(chan struct{}),
	}
	n.mu.process = p
	// A constant boot ID tells the broker that a kill has not lost the page cache.
	e.FS = n.mu.disk
	e.Net = p.sockets
	e.BootID = func() string { return "moldautest" }
	logger := slog.New(slog.NewTextHandler(processLog{&n.log, p.sockets}, nil))
	processes.Go(func() {
		defer close(p.ended)
		p.err = broker.Run(ctx, broker.Options{
			Env:         e,
			Logger:      logger,
			Static:      n.static,
			ObjectStore: n.objects,
		}, func(*broker.Broker) { close(p.ready) })
		if p.err != nil {
			logger.Error("the broker has exited", "error", p.err)
		}
	})
	return p
}

func (p *process) awaitReady(ctx context.Context) error {
	select {
	case <-p.ready:
		return nil
	case <-p.ended:
		return errors.Join(fmt.Errorf("broker %d exited during startup", p.id), p.err)
	case <-ctx.Done():
		return fmt.Errorf("broker %d is not ready: %w", p.id, ctx.Err())
	}
}

func (n *node) current() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.process
}

func (n *node) isRunning() bool { return n.current() != nil }

// kill imitates SIGKILL, since goroutines cannot be killed. It disconnects the process, and leaves
// it to shut down on a disk that no later process uses.
func (n *node) kill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.disconnectLocked(n.mu.process) {
		n.mu.disk = n.mu.disk.Crash(memfs.All, 0)
	}
}

// disconnectLocked closes the sockets of p and makes it end. It reports whether p was running.
func (n *node) disconnectLocked(p *process) bool {
	if p == nil || p != n.mu.process {
		return false
	}
	p.sockets.closeAll()
	p.cancel()
	n.mu.process = nil
	return true
}

// stop shuts the process down cleanly.
func (n *node) stop() error {
	p := n.current()
	if p == nil {
		return nil
	}
	p.cancel()
	<-p.ended
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disconnectLocked(p)
	return p.err
}

func (n *node) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disconnectLocked(n.mu.process)
	n.client.release()
	n.controller.release()
}

// logTail keeps the last lines of a broker's log.
type logTail struct {
	mu struct {
		sync.Mutex
		text []byte
	}
}

const logTailBytes = 16 << 10

func (l *logTail) add(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.mu.text = append(l.mu.text, line...); len(l.mu.text) > logTailBytes; {
		_, l.mu.text, _ = bytes.Cut(l.mu.text, []byte("\n"))
	}
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.mu.text)
}

// processLog drops what a process logs after it was killed.
type processLog struct {
	to      *logTail
	sockets *sockets
}

func (l processLog) Write(line []byte) (int, error) {
	if !l.sockets.isClosed() {
		l.to.add(line)
	}
	return len(line), nil
}
