package main

import (
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// sendFile sends n bytes of f starting at pos. It passes an explicit position, because io.Copy
// would use the shared file offset.
func sendFile(c *net.TCPConn, f *os.File, pos, n int64) error {
	socket, err := c.SyscallConn()
	if err != nil {
		return err
	}
	file := int(f.Fd())
	var sendErr error
	err = socket.Write(func(fd uintptr) (done bool) {
		for n > 0 {
			// Sendfile advances pos. Returning false makes socket.Write wait until the socket is
			// writable.
			sent, err := unix.Sendfile(int(fd), file, &pos, int(min(n, 1<<30)))
			switch {
			case err == unix.EAGAIN:
				return false
			case err == unix.EINTR:
				continue
			case err != nil:
				sendErr = fmt.Errorf("sendfile: %w", err)
				return true
			case sent == 0:
				sendErr = io.ErrUnexpectedEOF
				return true
			}
			n -= int64(sent)
		}
		return true
	})
	if err == nil {
		err = sendErr
	}
	return err
}
