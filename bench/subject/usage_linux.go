package subject

import (
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime reads the clock that clock_getcpuclockid(3) returns for the process.
func cpuTime(pid int) (time.Duration, error) {
	const scheduledTime = 2
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|scheduledTime), &t); err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	return time.Duration(t.Nano()), nil
}

// PeakBytes returns the largest resident set of a process that has ended, or of one of its descendants.
// It is no less than that of the caller when it started the process.
func PeakBytes(state *os.ProcessState) int64 {
	return int64(state.SysUsage().(*syscall.Rusage).Maxrss) << 10 //nolint:unconvert // it has 32 bits on some platforms
}

// CongestionControl returns the name of TCP's congestion control for connections to the loopback address.
func CongestionControl() (name string, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	file, err := conn.(*net.TCPConn).File()
	if err != nil {
		return "", err
	}
	defer file.Close()
	return unix.GetsockoptString(int(file.Fd()), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
}
