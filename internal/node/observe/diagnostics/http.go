package diagnostics

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/hostname"
	"github.com/moldau/moldau/internal/proto/wire"
)

// WriteTimeout covers the longest recording, and one more that it has to wait for.
const WriteTimeout = 150 * time.Second

// defaultDuration applies to a request without the parameter "seconds".
const defaultDuration = 10 * time.Second

const index = `/debug/pprof/profile?seconds=10   CPU
/debug/pprof/heap                 memory in use
/debug/pprof/allocs               memory allocated since the start
/debug/pprof/goroutine            goroutines; as text with ?debug=2
/debug/pprof/mutex?seconds=10     lock contention
/debug/pprof/block?seconds=10     waiting for locks and channels
/debug/pprof/trace?seconds=1      execution trace
/debug/log                        the newest lines of this node's log
/debug/warnings                   only its warnings and errors
/debug/config                     its settings, without secrets
/debug/node                       its build, and its view of the metadata quorum
`

// Serves reports whether path belongs to Handler.
func Serves(path string) bool { return strings.HasPrefix(path, "/debug/") }

// Handler serves each diagnostic at /debug/NAME, and the profiles also at the paths of net/http/pprof.
// That package is not used, because it also serves the command line and sets no limits. The caller must
// authorize the requests.
func Handler(c *Collector) http.Handler {
	serveIndex := func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, index) // fails only if the client has disconnected
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/{$}", serveIndex)
	mux.HandleFunc("GET /debug/pprof/{$}", serveIndex)
	mux.HandleFunc("GET /debug/{name}", c.serveDiagnostic)
	mux.HandleFunc("GET /debug/pprof/{name}", c.serveDiagnostic)
	return mux
}

func (c *Collector) serveDiagnostic(w http.ResponseWriter, r *http.Request) {
	d := diagnosticOf(r)
	if _, ok := c.sources[d]; !ok {
		http.Error(w, "there is no such diagnostic; /debug/ lists them", http.StatusNotFound)
		return
	}
	duration := defaultDuration
	if seconds := r.URL.Query().Get("seconds"); seconds != "" {
		number, _ := strconv.ParseFloat(seconds, 64) // Collect rejects zero
		duration = time.Duration(min(number, math.MaxInt32) * float64(time.Second))
	}
	compressed, err := c.Collect(r.Context(), d, duration)
	var content io.Reader
	if err == nil {
		content, err = gzip.NewReader(bytes.NewReader(compressed))
	}
	switch {
	case errors.Is(err, ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", contentType(d))
		w.Header().Set("X-Content-Type-Options", "nosniff") // a log may quote a client's HTML
		w.Header().Set("Cache-Control", "no-store")
		_, _ = io.Copy(w, content) // fails only if the client has disconnected
	}
}

func diagnosticOf(r *http.Request) wire.Diagnostic {
	d := wire.Diagnostic(r.PathValue("name"))
	wantsText := !slices.Contains([]string{"", "0"}, r.URL.Query().Get("debug"))
	switch {
	case d == "profile":
		return wire.CPUProfile
	case d == wire.GoroutineProfile && wantsText:
		return wire.StacksDiagnostic
	}
	return d
}

func contentType(d wire.Diagnostic) string {
	snapshots := []wire.Diagnostic{wire.HeapProfile, wire.AllocsProfile, wire.GoroutineProfile}
	isRecording := d.DurationMax() > 0
	if isRecording || slices.Contains(snapshots, d) {
		return "application/octet-stream"
	}
	return "text/plain; charset=utf-8"
}

// IsLocal reports whether a request comes from a user of this machine. It does not if a web page has made
// the user's browser send it.
func IsLocal(r *http.Request) bool {
	isFromOtherSite := strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site")           // same-site or cross-site
	mayBeRebound := !hostname.IsAllowed(hostname.FromHeader(r.Host), []string{"localhost"}) // DNS rebinding
	return IsFromThisMachine(r) && !isFromOtherSite && !mayBeRebound
}

// IsFromThisMachine reports whether a request comes from a loopback address, and no proxy there says that
// it has forwarded it.
func IsFromThisMachine(r *http.Request) bool {
	client, _, _ := net.SplitHostPort(r.RemoteAddr) // net/http has formatted it
	isSet := func(header string) bool { return r.Header.Get(header) != "" }
	isForwarded := slices.ContainsFunc([]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Proto", "Via"}, isSet)
	return net.ParseIP(client).IsLoopback() && !isForwarded
}
