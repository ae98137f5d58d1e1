package worker

import (
	"os"
	"syscall"
)

// processAttributes gives a command its own process group, so that Ctrl-C does not reach it.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// terminate kills the command, because Windows has no request to stop.
func terminate(p *os.Process) error { return p.Kill() }

// killRemaining does nothing, because Windows cannot signal the processes that a command has started.
func killRemaining(*os.Process) {}
