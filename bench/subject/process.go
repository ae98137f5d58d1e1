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

// Process is a broker that runs, or a program of its users, and what it uses.
type Process struct {
	PID     int // of the broker itself
	command *exec.Cmd
	exited  chan struct{}
}

// Run starts a program that is measured beside a broker. The caller stops it.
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
		_ = p.command.Wait() // how it ended stands in its log
		close(p.exited)
	}()
	return nil
}

// Kill ends the process at once.
func (p *Process) Kill() {
	_ = p.command.Process.Kill() // one that has gone has ended
	<-p.exited
}

// Stop ends the process: by SIGTERM, which run-kafka passes on, and after a while by force.
func (p *Process) Stop() {
	_ = p.command.Process.Signal(syscall.SIGTERM) // one that has gone has stopped
	select {
	case <-p.exited:
	case <-time.After(40 * time.Second):
		p.Kill()
	}
}

// clockTick is the unit of times in /proc, the same on every Linux of today.
const clockTick = 10 * time.Millisecond

// CPUTime is the user and system time that the broker has used so far, in steps of 10 ms; it needs Linux.
func (p *Process) CPUTime() (time.Duration, error) { return cpuTime(p.PID) }

func cpuTime(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	// Behind the name in parentheses, which may hold anything: state is field 3, utime 14, stime 15.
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

// Memory is what the broker has resident, in bytes; it needs Linux.
func (p *Process) Memory() (int64, error) { return p.memory("VmRSS:") }

// MemoryPeak is the most that the broker has had resident, in bytes; it needs Linux.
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
