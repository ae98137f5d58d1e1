// Package diagnostics lets an administrator read a node's recent log, config, metrics and Go profiles
// (docs/internals/services.md).
//
// A [Collector] produces each diagnostic. Two front ends share it: [Handler] on the HTTP listener, which
// also works while a node waits for its quorum, and a tagged field of DescribeCluster, which needs no
// further port or credentials. Their callers authorize the requests.
//
// No diagnostic contains the command line, the environment, records or the contents of memory. The cost
// is bounded: a node produces one of each kind at a time, and both its duration and its size are limited.
package diagnostics

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/proto/wire"
)

// compressedBytesMax limits one diagnostic. The metrics of 100,000 partitions take about 5 MiB.
const compressedBytesMax = 32 << 20

// ErrInvalid is wrapped by the error for an unknown diagnostic or a duration that is out of range.
var ErrInvalid = errors.New("invalid request")

// Options holds the sources of a Collector. They may be used at any time, also during startup.
type Options struct {
	Clock env.Clock
	Log   *RecentLog
	// StatusPages serves /metrics, /healthz and /readyz without authorization.
	StatusPages http.Handler
	Node        func() wire.NodeReport
	Config      func() Config
}

// Collector produces the diagnostics of one node. It is safe for concurrent use.
type Collector struct {
	opt     Options
	sources map[wire.Diagnostic]source
}

type source struct {
	write writeFunc
	turn  chan struct{} // has one slot, which is held while write runs
}

// writeFunc writes a diagnostic. duration is that of a recording, and 0 for a snapshot.
type writeFunc func(ctx context.Context, w io.Writer, duration time.Duration) error

// New returns a Collector.
func New(opt Options) *Collector {
	c := &Collector{opt: opt, sources: map[wire.Diagnostic]source{}}
	add := func(d wire.Diagnostic, write writeFunc) {
		c.sources[d] = source{write: write, turn: make(chan struct{}, 1)}
	}
	add(wire.NodeDiagnostic, c.writeNode)
	add(wire.ConfigDiagnostic, c.scrubbed(func() string { return opt.Config().String() }))
	add(wire.LogDiagnostic, c.scrubbed(opt.Log.all.String))
	add(wire.WarningsDiagnostic, c.scrubbed(opt.Log.warnings.String))
	add(wire.HealthDiagnostic, c.scrubbed(func() string { return c.pageText("/healthz") }))
	add(wire.ReadinessDiagnostic, c.scrubbed(func() string { return c.pageText("/readyz") }))
	add(wire.MetricsDiagnostic, c.writeMetrics)
	add(wire.StacksDiagnostic, writeStacks)
	add(wire.HeapProfile, profileSnapshot("heap"))
	add(wire.AllocsProfile, profileSnapshot("allocs"))
	add(wire.GoroutineProfile, profileSnapshot("goroutine"))
	add(wire.CPUProfile, c.recordCPU)
	add(wire.MutexProfile, c.recordMutexes)
	add(wire.BlockProfile, c.recordBlocking)
	add(wire.ExecutionTrace, c.recordTrace)
	return c
}

// Collect returns a diagnostic, compressed with gzip. A recording takes duration, which is ignored for
// a snapshot. Collect first waits for earlier requests for the same diagnostic. It fails if ctx ends.
func (c *Collector) Collect(ctx context.Context, d wire.Diagnostic, duration time.Duration) ([]byte, error) {
	s, ok := c.sources[d]
	if !ok {
		return nil, fmt.Errorf("%w: there is no diagnostic %.40q", ErrInvalid, d)
	}
	// The limit of a snapshot is 0.
	if limit := d.DurationMax(); limit > 0 && (duration <= 0 || duration > limit) {
		return nil, fmt.Errorf("%w: the duration of %q must be more than 0 and at most %s", ErrInvalid, d, limit)
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var out limitedBuffer
	compressor, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // fails only for an invalid level
	if err := s.write(ctx, compressor, duration); err != nil {
		return nil, err
	}
	if err := compressor.Close(); err != nil { // also if the runtime has ignored an error of Write
		return nil, err
	}
	return out.content, nil
}

// limitedBuffer is a writer that keeps up to compressedBytesMax.
type limitedBuffer struct{ content []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if len(b.content)+len(p) > compressedBytesMax {
		return 0, fmt.Errorf("the result exceeds %d MiB", compressedBytesMax>>20)
	}
	b.content = append(b.content, p...)
	return len(p), nil
}

func (c *Collector) writeNode(_ context.Context, w io.Writer, _ time.Duration) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(c.opt.Node())
}

// scrubbed returns a writeFunc for free text, which may quote a secret by accident.
func (c *Collector) scrubbed(text func() string) writeFunc {
	return func(_ context.Context, w io.Writer, _ time.Duration) error {
		scrubber := redact.NewScrubber(c.opt.Config().secrets())
		_, err := io.WriteString(w, scrubber.Text(text()))
		return err
	}
}

func (c *Collector) writeMetrics(_ context.Context, w io.Writer, _ time.Duration) error {
	if c.servePage(w, "/metrics") != http.StatusOK {
		return errors.New("the node is starting and has no metrics yet")
	}
	return nil
}

func (c *Collector) pageText(path string) string {
	var body bytes.Buffer
	c.servePage(&body, path) // the body says what the status does
	return body.String()
}

// servePage writes the body of a status page to w, and returns its HTTP status.
func (c *Collector) servePage(w io.Writer, path string) int {
	r, _ := http.NewRequestWithContext(context.Background(), http.MethodGet, path, http.NoBody) // path is valid
	page := &pageWriter{Writer: w, header: http.Header{}, status: http.StatusOK}
	c.opt.StatusPages.ServeHTTP(page, r)
	return page.status
}

// pageWriter is an http.ResponseWriter that passes the body on.
type pageWriter struct {
	io.Writer
	header http.Header
	status int
}

func (w *pageWriter) Header() http.Header    { return w.header }
func (w *pageWriter) WriteHeader(status int) { w.status = status }
