package memnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const hostA, hostB = "10.0.0.1", "10.0.0.2"

// connect returns a connection from hostA to a process on hostB.
func connect(t *testing.T) (n *Network, remote *Process, client, server net.Conn) {
	n = New()
	remote = n.NewProcess(hostB)
	ln, err := remote.Listen(t.Context(), ":9092")
	if err != nil {
		t.Fatal(err)
	}
	if client, err = n.NewProcess(hostA).Dial(t.Context(), hostB+":9092"); err != nil {
		t.Fatal(err)
	}
	if server, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	return n, remote, client, server
}

func TestDelayedTransferLargerThanTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, client, server := connect(t)
		n.Delay(hostA, hostB, time.Second)
		want, start := bytes.Repeat([]byte("0123456"), windowBytes/2), time.Now()
		go func() {
			_, _ = client.Write(want)
			_ = client.Close()
		}()
		if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("read %d of %d bytes: %v", len(got), len(want), err)
		}
		if took := time.Since(start); took != 4*time.Second {
			t.Errorf("four windows took %s", took)
		}
	})
}

func TestBlockedLinkHidesDataAndDeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, remote, client, server := connect(t)
		n.Block(hostB, hostA)
		_, _ = server.Write([]byte("x"))
		remote.Kill()
		_ = client.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("read over a blocked link: %v", err)
		}
		_ = client.SetReadDeadline(time.Time{})
		time.AfterFunc(time.Second, n.Heal)
		if got, err := io.ReadAll(client); string(got) != "x" || err != nil {
			t.Fatalf("read after healing: %q, %v", got, err)
		}
		if _, err := n.NewProcess(hostA).Dial(t.Context(), hostB+":9092"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a killed process: %v", err)
		}
	})
}

func TestResetDiscardsData(t *testing.T) {
	n, _, client, server := connect(t)
	_, _ = client.Write([]byte("x"))
	n.Reset(hostA, hostB)
	if _, err := server.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read after a reset: %v", err)
	}
}
