package subject

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"
)

// Process is a running broker or client application whose resource usage is measured.
type Process struct {
	PID     int // the measured process, which may be a child of command
	command *exec.Cmd
	exited  chan struct{}
}

// Run starts command. The caller must stop the process.
func Run(command *exec.Cmd) (*Process, error) {
	p := &Process{command: command}
	return p, p.start()
}

// Exited is closed when the process has ended.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// start runs the command.
func (p *Process) start() error {
	if err := p.command.Start(); err != nil {
		return err
	}
	p.PID, p.exited = p.command.Process.Pid, make(chan struct{})
	go func() { // ends with the process
		_ = p.command.Wait() // the process's log shows how it exited
		close(p.exited)
	}()
	return nil
}

// Kill kills the process and waits for it to exit.
func (p *Process) Kill() {
	_ = p.command.Process.Kill() // fails only if it has already exited
	<-p.exited
}

// Stop sends SIGTERM, which run-kafka forwards, and kills the process if it has not exited after 40
// seconds.
func (p *Process) Stop() {
	_ = p.command.Process.Signal(syscall.SIGTERM) // fails only if it has already exited
	select {
	case <-p.exited:
	case <-time.After(40 * time.Second):
		p.Kill()
	}
}

// clockTick is the unit of CPU times in /proc on all current Linux systems.
const clockTick = 10 * time.Millisecond

// CPUTime returns the process's user and system time, with a resolution of 10 ms. It requires
// Linux.
func (p *Process) CPUTime() (time.Duration, error) { return cpuTime(p.PID) }

func cpuTime(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	// Skip the parenthesized name, which may contain any character. Then state is field 3, utime 14
	// and stime 15.
	f := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(f) < 13 {
		return 0, fmt.Errorf("CPU time of process %d: %q", pid, text)
	}
	user, err1 := strconv.ParseInt(string(f[11]), 10, 64)
	system, err2 := strconv.ParseInt(string(f[12]), 10, 64)
	if err1 != nil || err2 != nil {
		return 0, fmt.Errorf("CPU time of process %d: %q", pid, text)
	}
	return time.Duration(user+system) * clockTick, nil
}

// Memory returns the resident set size in bytes. It requires Linux.
func (p *Process) Memory() (int64, error) { return p.memory("VmRSS:") }

// MemoryAnonymous returns the part of Memory that no file backs: mainly the heap and the stacks.
func (p *Process) MemoryAnonymous() (int64, error) { return p.memory("RssAnon:") }

// MemoryPeak returns the peak resident set size in bytes. It requires Linux.
func (p *Process) MemoryPeak() (int64, error) { return p.memory("VmHWM:") }

func (p *Process) memory(field string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID))
	if err != nil {
		return 0, fmt.Errorf("memory of process %d: %w", p.PID, err)
	}
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte(field)); ok {
			if f := bytes.Fields(rest); len(f) > 0 {
				kib, err := strconv.ParseInt(string(f[0]), 10, 64)
				return kib << 10, err
			}
		}
	}
	return 0, fmt.Errorf("memory of process %d: no %s in its status", p.PID, field)
}
