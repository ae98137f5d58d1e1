//go:build unix

package worker

import (
	"os"
	"syscall"
)

// terminate asks the process group of a command to stop.
func terminate(p *os.Process) error { return syscall.Kill(-p.Pid, syscall.SIGTERM) }

// killRemaining kills the processes that a stopped command has left in its group.
func killRemaining(p *os.Process) {
	_ = syscall.Kill(-p.Pid, syscall.SIGKILL) // fails if there are none
}
