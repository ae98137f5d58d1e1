//go:build unix && !linux

package worker

import "syscall"

// processAttributes gives a command its own process group, so that Ctrl-C does not reach it.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
