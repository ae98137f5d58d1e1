package worker

import "syscall"

// processAttributes gives a command its own process group, so that Ctrl-C does not reach it. It is killed
// if the worker dies, because its record is then delivered again.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
