package demo

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

// process is a child process that runs a hidden subcommand of `moldau demo`. It ends when its
// standard input is closed, and so never outlives the demo.
type process struct {
	command  *exec.Cmd
	stdin    io.Closer
	exited   chan struct{} // closed when the process exits
	stopping atomic.Bool   // the exit is expected
}

// startProcess runs `moldau demo` with args. If the process exits unexpectedly, fail is called with
// an error that quotes its last output. stdout may be nil.
func startProcess(name string, stdout io.Writer, fail func(error), args ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &process{command: exec.Command(self, append([]string{"demo"}, args...)...), exited: make(chan struct{})}
	var stderr tailBuffer
	p.command.Stdout, p.command.Stderr = stdout, &stderr
	if p.stdin, err = p.command.StdinPipe(); err != nil {
		return nil, err
	}
	if err := p.command.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() { // exits with the process
		defer close(p.exited)
		_ = p.command.Wait()
		if !p.stopping.Load() {
			fail(fmt.Errorf("%s exited unexpectedly: %v\n%s", name, p.command.ProcessState, bytes.TrimSpace(stderr)))
		}
	}()
	return p, nil
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() {
	p.stopping.Store(true)
	_ = p.command.Process.Kill() // the process may have exited already
	<-p.exited
}

// stop lets the process shut down cleanly, and kills it after five seconds.
func (p *process) stop() {
	p.stopping.Store(true)
	_ = p.stdin.Close() // the process may have exited already
	select {
	case <-p.exited:
	case <-time.After(5 * time.Second):
		p.kill()
	}
}

// tailBuffer keeps the last tailBytes that were written to it.
type tailBuffer []byte

const tailBytes = 4 << 10

func (t *tailBuffer) Write(b []byte) (int, error) {
	*t = append(*t, b...)
	*t = (*t)[max(len(*t)-tailBytes, 0):]
	return len(b), nil
}
