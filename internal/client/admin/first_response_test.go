package admin

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listenSilently returns a listener that, like a frozen broker, has its connections accepted by the kernel.
func listenSilently(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	return ln
}

func TestRequestToAFrozenBrokerEndsWithItsContext(t *testing.T) {
	const clientLimit = 30 * time.Second
	opts := []kgo.Opt{kgo.SeedBrokers(listenSilently(t).Addr().String()), kgo.RequestTimeoutOverhead(clientLimit)}
	kafka, err := kgo.NewClient(append(opts, Dialer{}.Options()...)...)
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	start := time.Now()
	_, err = kmsg.NewPtrMetadataRequest().RequestWith(ctx, kafka)
	if took := time.Since(start); !IsTimeout(err) || took >= clientLimit {
		t.Errorf("after %s: %v", took, err)
	}
}

func TestSilentConnectionTimesOut(t *testing.T) {
	dialer := Dialer{FirstResponseTimeout: 50 * time.Millisecond}
	conn, err := dialer.DialResponsive(t.Context(), "tcp", listenSilently(t).Addr().String())
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want a network timeout", err)
	}
}

func TestConnectionOutlivesTheContextOfItsDial(t *testing.T) {
	ln := listenSilently(t)
	ctx, cancel := context.WithCancel(t.Context())
	conn, err := Dialer{FirstResponseTimeout: time.Minute}.DialResponsive(ctx, "tcp", ln.Addr().String())
	cancel()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	server, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for range 100 {
		if _, err := server.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
}
