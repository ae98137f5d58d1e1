package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// testEndpoint is one that answers with the status in each body, or else with 200. It answers 429 once.
type testEndpoint struct {
	*httptest.Server
	mu       sync.Mutex
	requests []*http.Request
	bodies   []string
	times    []time.Time
}

func startEndpoint(t *testing.T) *testEndpoint {
	h := &testEndpoint{}
	h.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.requests = append(h.requests, r)
		h.bodies = append(h.bodies, string(body))
		h.times = append(h.times, time.Now())
		status, _ := strconv.Atoi(string(body))
		w.Header().Set("Location", "/elsewhere")
		if status == http.StatusTooManyRequests {
			if slices.Index(h.bodies, string(body)) < len(h.bodies)-1 {
				return
			}
			w.Header().Set("Retry-After", "1")
		}
		w.WriteHeader(max(status, http.StatusOK))
		fmt.Fprint(w, "the reason")
	}))
	t.Cleanup(h.Close)
	return h
}

// awaitKept waits until a queue has n records to deliver, postponed or not, and no dead letter.
func (s queueShell) awaitKept(name string, n int64) {
	s.t.Helper()
	poll.Every(20*time.Millisecond).UntilNoError(s.t, "the queue keeps its records", func() error {
		if q := s.describe(name); q.Ready+q.Delayed != n || q.Dead.Records != 0 {
			return fmt.Errorf("it is %+v", q)
		}
		return nil
	})
}

func TestWorkPostsAndAcknowledgesByStatus(t *testing.T) {
	s := newQueueShell(t, 1)
	h := startEndpoint(t)
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("400\n503\n201\n", "produce", "jobs")
	r := s.run("", "queue", "work", "jobs", "--post", h.URL, "--max", "4")
	if !strings.Contains(r.stderr, "1 accepted, 1 released, 1 rejected") || !strings.Contains(r.stderr, "postponed, 1 dead") {
		t.Errorf("%+v", r)
	}
	s.awaitOutput("queue dead-letters jobs", "rejected at attempt 1 with `HTTP 400`")
	s.awaitOutput("consume dlq.jobs --until end -f %h", "__dlq.moldau.failure=HTTP 503")
	if slices.ContainsFunc(h.requests, func(r *http.Request) bool { return r.RemoteAddr != h.requests[0].RemoteAddr }) {
		t.Error("the requests have used several connections")
	}

	s.mustRun("429\n", "produce", "jobs")
	first := len(h.requests)
	ctx, stop := context.WithCancel(t.Context())
	wait := s.start(ctx, "queue", "work", "jobs", "-j", "2", "--post", h.URL)
	s.awaitCounts("jobs", "dead=2")
	stop()
	wait()
	attempt := h.requests[first+1].Header.Get("Moldau-Attempt")
	if pause := h.times[first+1].Sub(h.times[first]); pause < time.Second || attempt != "1" {
		t.Errorf("the request was repeated after %v, as attempt %s", pause, attempt)
	}

	s.mustRun("307\n", "produce", "jobs")
	s.refuses("queue work jobs --post "+h.URL+"/secret", "stays in the queue")
	if last := len(h.requests) - 1; h.bodies[last] != "307" || h.bodies[last-1] != "429" {
		t.Errorf("the requests had the bodies %q", h.bodies)
	}
}

func TestWrongURLMakesNoDeadLetters(t *testing.T) {
	s := newQueueShell(t, 1)
	h := startEndpoint(t)
	s.do("queue create jobs --attempts 2")
	s.mustRun("404\n403\n200\n", "produce", "jobs")
	r := s.run("", "queue", "work", "jobs", "--post", h.URL, "--max", "1")
	if r.code != exitOK || !strings.Contains(r.stderr, "1 accepted, 0 released, 0 rejected") {
		t.Errorf("single refusals: %+v", r)
	}
	s.mustRun(strings.Repeat("410\n", 20), "produce", "jobs")
	s.refuses("queue work jobs --post "+h.URL, "stays in the queue")
	s.awaitKept("jobs", 22)

	s.do("queue create later")
	s.mustRun(strings.Repeat("404\n", 6)+"200\n", "produce", "later")
	s.expect("queue work later --max 1 --post "+h.URL, exitOK, "1 accepted")
}

func TestWorkOutlastsAnOutage(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun(strings.Repeat("a\n", 8), "produce", "jobs")
	var isUp atomic.Bool
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Moldau-Offset") == "5" {
			isUp.Store(true)
		}
		if !isUp.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer endpoint.Close()
	file := filepath.Join(t.TempDir(), "url.txt")
	if err := os.WriteFile(file, []byte(endpoint.URL+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := s.run("", "queue", "work", "jobs", "--post", "@"+file, "--max", "8", "--metrics-address", "127.0.0.1:0")
	for _, want := range []string{"serving metrics", "is failing (HTTP 502)", "accepts records again", "8 accepted, 0 released"} {
		if !strings.Contains(r.stderr, want) {
			t.Errorf("%q is not in %+v", want, r)
		}
	}
}

func TestWorkPostsARecordAsText(t *testing.T) {
	s := newQueueShell(t, 1)
	h := startEndpoint(t)
	s.do("queue create jobs")
	s.mustRun(`{"key":"a\r\nX-Injected: 1","value":{"n":1},"headers":{"Host":"evil","a:b\n":"\u007f"}}
		{"key":"`+strings.Repeat("k", 5000)+`","value":7,"valueFormat":"int64"}`, "produce", "jobs", "--json")
	file := filepath.Join(t.TempDir(), "headers.txt")
	if err := os.WriteFile(file, []byte("\ufeffAuthorization: Bearer x\r\n\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "queue", "work", "jobs", "--post", h.URL, "--max", "2", "--decode", "-H", "@"+file)
	for name, want := range map[string]string{
		"Authorization":          "Bearer x",
		"Content-Type":           "application/json",
		"Moldau-Key":             "a%0D%0AX-Injected:%201",
		"Moldau-Header-Host":     "evil",
		"Moldau-Header-a%3Ab%0A": "%7F",
		"X-Injected":             "",
	} {
		if got := h.requests[0].Header.Get(name); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
	if h.requests[0].Host == "evil" || h.bodies[1] != "7" || h.requests[1].Header.Get("Moldau-Omitted") != "true" {
		t.Errorf("the host is %s, and the second request has %q and %v", h.requests[0].Host, h.bodies[1], h.requests[1].Header)
	}
}

func TestUnreachableEndpointCostsNoAttempt(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("a\nb\nc\n", "produce", "jobs")
	r := s.run("", "queue", "work", "jobs", "--post", "http://"+deadAddress+"/secret", "--idle", "1ms")
	if !strings.Contains(r.stderr, "cannot reach") || !strings.Contains(r.stderr, "0 released, 0 rejected") ||
		strings.Contains(r.stderr, "secret") || r.code != exitFailed || !strings.Contains(r.stderr, "has not accepted") {
		t.Errorf("%+v", r)
	}
	s.awaitKept("jobs", 3)
}

func TestMorePartitionsNeedConsentWhereKeysMatter(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("topic create plain")
	s.do("topic create compacted -c cleanup.policy=compact")
	s.do("queue create ordered --order-by-key --partitions 1")
	for topic, risk := range map[string]string{"plain": "", "compacted": "a tombstone does not erase", "ordered": "the queue ordered"} {
		s.do("topic alter -p 2 " + topic) // it has no records yet
		s.mustRun("k:v\n", "produce", topic, "-K", ":")
		s.expect("topic alter -p 3 --dry-run "+topic, exitOK, "risk: "+topic+": with more partitions")
		if risk != "" {
			s.refuses("topic alter -p 3 "+topic, risk)
			s.do("topic alter -p 3 --yes " + topic)
		} else {
			s.do("topic alter -p 3 " + topic)
		}
	}
	s.refuses("topic trim-prefix plain --yes --before @"+time.Now().AddDate(0, 0, 2).Format(time.DateOnly), "in the future")
}
