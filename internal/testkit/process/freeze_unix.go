//go:build unix

package process

import (
	"fmt"
	"syscall"
)

// Freeze sends SIGSTOP to a running process, and returns once all its threads have stopped. They can
// run on for a moment after the signal was sent. SIGCONT resumes the process.
func (p *Process) Freeze() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	var status syscall.WaitStatus
	_, err := syscall.Wait4(p.PID(), &status, syscall.WUNTRACED, nil /* rusage */)
	if err != nil {
		return fmt.Errorf("wait for process %d to stop: %w", p.PID(), err)
	}
	if !status.Stopped() {
		return fmt.Errorf("process %d has exited instead of stopping, with the status %#x", p.PID(), status)
	}
	return nil
}
