//go:build !linux

package main

import (
	"io"
	"net"
	"os"
)

// sendFile sends n bytes of f starting at pos, copying them through user space.
func sendFile(c *net.TCPConn, f *os.File, pos, n int64) error {
	_, err := io.CopyN(c, io.NewSectionReader(f, pos, n), n)
	return err
}
