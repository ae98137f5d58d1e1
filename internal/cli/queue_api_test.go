package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestWorkCallsAnAPI(t *testing.T) {
	s := newQueueShell(t, 1)
	var mu sync.Mutex
	var calls []string
	var times []time.Time
	issued := 0
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		_, secret, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/token" && (secret != "hush" || r.FormValue("audience") != "shop"):
			http.Error(w, "not "+secret+r.FormValue("client_secret"), http.StatusUnauthorized)
		case r.URL.Path == "/token":
			issued++
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"access_token":"t%d","token_type":"bearer","expires_in":3600}`, issued)
		case len(calls) > 0 && r.Header.Get("Authorization") != "Bearer t2": // the first token was revoked
			w.WriteHeader(http.StatusUnauthorized)
		default:
			calls = append(calls, r.Method+" "+r.URL.Path+" "+strings.Split(r.Header.Get("Idempotency-Key"), ".")[0])
			times = append(times, time.Now())
			w.WriteHeader(map[string]int{"/orders/1": 200, "/orders/2": 409, "/orders/3": 404}[r.URL.Path])
		}
	}))
	defer api.Close()
	s.do("queue create jobs")
	s.mustRun(`{"key":{"id":3},"value":null}
		{"key":{"id":1},"value":{"v":7}}
		{"key":{"id":2},"value":{"v":8}}`, "produce", "jobs", "--json")
	login := "token_url=" + api.URL + "/token\r\nclient_id=a\r\naudience=shop\r\nclient_secret="
	s.env = append(s.env, "RIGHT="+login+"hush", "WRONG="+login+"whisper")
	work := []string{"queue", "work", "jobs", "--post", api.URL + `/orders/\(.key.id)`, "--method", "PUT", "--max", "3",
		"--done-status", "409", "--idempotency-key", `"\(.key.id)-\(.value.v)"`, "--rate", "10/s", "--oauth-env"}
	r := s.run("", append(work, "WRONG")...)
	if r.code != exitFailed || !strings.Contains(r.stderr, "OAuth token: HTTP 401") || strings.Contains(r.stderr, "whisper") {
		t.Errorf("with a wrong secret: %+v", r)
	}
	s.mustRun("", append(work, "RIGHT")...)
	slices.Sort(calls)
	// The first 404 could have come from a wrong URL.
	want := []string{"DELETE /orders/3 jobs", "DELETE /orders/3 jobs", "PUT /orders/1 1-7", "PUT /orders/2 2-8"}
	if !slices.Equal(calls, want) {
		t.Errorf("got %q, want %q", calls, want)
	}
	if took := times[2].Sub(times[0]); took < 100*time.Millisecond {
		t.Errorf("three requests took %v", took)
	}
	s.awaitCounts("jobs", "")

	s.mustRun(strings.Repeat("a\n", 6), "produce", "jobs")
	s.refuses("queue work jobs --post "+api.URL+`/\(.value.typo)`, `\(.value.typo) in the URL has no value`)
	s.awaitKept("jobs", 6)
}

func TestWorkKeepsADeletionForAWrongURL(t *testing.T) {
	s := newQueueShell(t, 1)
	api := httptest.NewServer(http.NotFoundHandler())
	defer api.Close()
	s.do("queue create jobs")
	s.mustRun(`{"key":{"id":3},"value":null}`, "produce", "jobs", "--json")
	r := s.run("", "queue", "work", "jobs", "--post", api.URL+`/typo/\(.key.id)`, "--method", "PUT", "--idle", "100ms")
	if r.code != exitFailed || !strings.Contains(r.stderr, "HTTP 404 for a deletion") {
		t.Errorf("got %+v", r)
	}
	s.awaitKept("jobs", 1)
}
