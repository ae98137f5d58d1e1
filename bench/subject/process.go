package subject

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/testkit/process"
)

// Process is a running broker or client application whose resource usage is measured.
type Process struct {
	PID   int              // the measured process, which may be a descendant of child
	child *process.Process // nil before the first start
}

// Run starts command. The caller must stop the process.
func Run(command *exec.Cmd) (*Process, error) {
	p := &Process{}
	err := p.start(command)
	return p, err
}

// Exited is closed when the process has ended.
func (p *Process) Exited() <-chan struct{} { return p.child.Exited() }

func (p *Process) start(command *exec.Cmd) error {
	child, err := process.Start(command)
	if err != nil {
		return err
	}
	p.child = child
	p.PID = child.PID()
	return nil
}

// Kill kills the process and waits for child to exit.
func (p *Process) Kill() {
	// A wrapper cannot pass SIGKILL on to the measured process.
	if p.PID > 0 && p.PID != p.child.PID() && !p.child.HasExited() {
		if measured, err := os.FindProcess(p.PID); err == nil {
			_ = measured.Kill() // fails only if it has already exited
		}
	}
	p.child.Kill()
}

// Stop sends SIGTERM, which the wrapper of Apache Kafka passes on to its JVM. It kills the process if
// that has not exited after 40 seconds.
func (p *Process) Stop() {
	if !p.child.Terminate(40 * time.Second) {
		p.Kill()
	}
}

// clockTick is the unit of CPU times in /proc on all current Linux systems.
const clockTick = 10 * time.Millisecond

// CPUTime returns the process's user and system time. It requires Linux.
func (p *Process) CPUTime() (time.Duration, error) { return cpuTime(p.PID) }

// ChildrenCPUTime returns the user and system time of those children of a process that have ended,
// with a resolution of 10 ms. It requires Linux.
func ChildrenCPUTime(pid int) (time.Duration, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	// Skip the parenthesized name, which may contain any character. What follows starts with field
	// 3 of proc_pid_stat(5), in which cutime is field 16 and cstime field 17.
	const cutime, cstime = 16 - 3, 17 - 3
	f := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(f) <= cstime {
		return 0, fmt.Errorf("CPU time of process %d: %q", pid, text)
	}
	user, err1 := strconv.ParseInt(string(f[cutime]), 10, 64)
	system, err2 := strconv.ParseInt(string(f[cstime]), 10, 64)
	if err1 != nil || err2 != nil {
		return 0, fmt.Errorf("CPU time of process %d: %q", pid, text)
	}
	return time.Duration(user+system) * clockTick, nil
}

// Memory returns the resident set size in bytes. It requires Linux.
func (p *Process) Memory() (int64, error) { return process.Memory(p.PID, process.Resident) }

// MemoryPeak returns the peak resident set size in bytes. It requires Linux.
func (p *Process) MemoryPeak() (int64, error) { return process.Memory(p.PID, process.PeakResident) }

// AnonymousMemory returns the resident bytes that no file backs. The kernel can share and drop the
// others, such as the program's code. It requires Linux.
func (p *Process) AnonymousMemory() (int64, error) { return process.Memory(p.PID, process.Anonymous) }
