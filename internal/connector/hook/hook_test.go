package hook

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/connector"
)

func newUnconnectedHook(t *testing.T) *Hook {
	runner := &connector.Runner{Name: "a", Log: slog.New(slog.DiscardHandler)}
	noKeys := func() ([][]byte, error) { return nil, nil }
	h, err := New(runner, Options{Topic: "a", Sender: webhook.Sender{Scheme: webhook.Unsigned}, Keys: noKeys})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestRequestsWaitForTheBrokersWithinLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, start, body := newUnconnectedHook(t), time.Now(), make([]byte, 1<<20)
		var requests sync.WaitGroup
		for range 100 {
			requests.Go(func() {
				_, err := h.store(http.Header{}, body)
				waited := time.Since(start)
				if errors.Is(err, errBusy) != (waited == 0) || errors.Is(err, errUnavailable) != (waited == storeTimeout) {
					t.Errorf("got %v after %v", err, waited)
				}
			})
		}
		synctest.Wait()
		if waiting := h.waitingBytes.Load(); waiting > bufferedBytesMax || waiting < bufferedBytesMax/2 {
			t.Errorf("%d bytes are waiting", waiting)
		}
		requests.Wait()
		h.hasEnded.Store(true)
		response := httptest.NewRecorder()
		h.ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/", strings.NewReader("{}")))
		if response.Code != http.StatusServiceUnavailable || time.Since(start) != storeTimeout {
			t.Errorf("a hook that has ended answers %d after %v", response.Code, time.Since(start))
		}
	})
}

func TestPortBoundsUnfinishedBodies(t *testing.T) {
	s, err := Listen("127.0.0.1:0", nil /* certificate */, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	s.Route("a", newUnconnectedHook(t))
	ctx, stop := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	defer serving.Wait()
	defer stop()
	serving.Go(func() { _ = s.Serve(ctx) })
	var conns []net.Conn
	most := make([]byte, bodyBytesMax-1)
	for range memoryBytesMax/bodyBytesMax + 2 {
		conn, err := net.Dial("tcp", s.listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
		fmt.Fprintf(conn, "POST /hooks/a HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", bodyBytesMax)
		_, _ = conn.Write(most) // the server may close it
	}
	_, _ = io.Copy(io.Discard, conns[0]) // returns once it is closed
	if s.limiter.Stats().Evicted == 0 {
		t.Error("the oldest connection was kept until its timeout")
	}
}
