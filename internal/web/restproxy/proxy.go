// Package restproxy serves produce, consume and queues over HTTP. openapi.json describes the API.
//
// The proxy is a Kafka client with the credentials of each request, so the brokers apply their ACLs and
// quotas. A request has a client to itself, which it takes from a pool. Its long poll, its rejected batch
// or its disconnect therefore affects no other request.
//
// Nothing outlives a request but that pool. A reader keeps its own position, and the locks of a queue are
// held by the partition leaders, so any node can serve any request.
package restproxy

import (
	"context"
	_ "embed"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/fair"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/security/saslclient"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

//go:embed openapi.json
var openAPI string

// Options says how the proxy reaches the broker in which it runs.
type Options struct {
	ClusterID string
	// Advertised is the address of the Kafka listener to use, and Local is dialed in its place.
	Advertised, Local string
	// Resolver looks up the names of the other brokers. It may be nil.
	Resolver *resolver.Resolver
	// TLS returns the current settings for that listener. It is nil if the listener has no TLS.
	TLS func() *tlsconfig.Context
	// RequestsMax limits the requests that have a Kafka client. It must be at least 2: one for a
	// request that waits for records, and one that is kept for the others.
	RequestsMax int
	// MemoryBytes limits the memory that requests reserve. The largest body needs 48 MiB.
	MemoryBytes int
	// Login returns the principal of a request, and the credentials that the HTTP server has verified.
	// They have no mechanism if the client is anonymous.
	Login func(*http.Request) (principal string, credentials saslclient.Config)
	// Groups returns the groups in the token of a request, or nil.
	Groups func(*http.Request) *access.Groups
	// IsLoginValid checks the credentials of a request again. An error means that it cannot do so now.
	IsLoginValid func(*http.Request) (bool, error)
	// Authorize checks the ACLs for the client of a request. The brokers check them too, but they see the
	// address of this node instead of the client's. A quiet denial is not audited.
	Authorize func(r *http.Request, op access.Operation, resource access.Resource, name string, quiet bool) bool
	// BatchBytesMax returns max.message.bytes of a topic.
	BatchBytesMax func(topic string) int32
	// Registry returns a transport to the schema registry that acts for a principal at a host, or nil
	// if there is no registry.
	Registry func(principal string, groups *access.Groups, host string) http.RoundTripper
}

// Proxy is an http.Handler. It is safe for concurrent use.
type Proxy struct {
	opt     Options
	handler http.Handler
	clients *pool
	limits  *limits
	lines   waitingLines
	// cpu is a semaphore that is fair among users, like the next two. It admits requests to half of
	// the CPUs, so that the Kafka clients keep the others however much JSON there is to convert.
	cpu *fair.Turns
	// registryCalls limits the schemas that are being looked up and compiled.
	registryCalls *fair.Turns
	// largeRecords lets one large record at a time be decoded with a schema, which takes much memory.
	largeRecords *fair.Turns
	schemaCaches schemaCaches
	builders     sync.Pool // of *record.Builder
	sizes        sizeEstimates

	running context.Context // ends with Close
	stop    context.CancelCauseFunc

	responses          [6]atomic.Int64 // by the first digit of the status
	produced, consumed atomic.Int64    // records

	// serving is held for reading by each request, so that Close can wait for them.
	serving sync.RWMutex
}

// New returns a proxy, which connects to nothing before its first request. The caller must close it.
func New(opt Options) *Proxy {
	p := &Proxy{
		opt:           opt,
		limits:        newLimits(opt.RequestsMax, opt.MemoryBytes),
		cpu:           fair.NewTurns(max(runtime.GOMAXPROCS(0)/2, 1)),
		registryCalls: fair.NewTurns(registryCallsMax),
		largeRecords:  fair.NewTurns(1),
	}
	p.builders.New = func() any { return record.NewBuilder(0 /* base offset */) }
	p.lines.mu.byKey = map[lineKey]*line{}
	p.clients = newPool(&p.opt, p.limits)
	p.running, p.stop = context.WithCancelCause(context.Background())
	p.handler = p.routes()
	return p
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	p.handler.ServeHTTP(w, r)
}

// Close ends the running requests and closes the Kafka clients. Later requests fail. The HTTP server must
// have closed its connections, because a request may be blocked on one.
func (p *Proxy) Close() {
	p.stop(errorf(codeUnavailable, "this node is shutting down; use another one"))
	p.serving.Lock()
	defer p.serving.Unlock()
	p.clients.close()
}

// WriteMetrics writes the metrics of the proxy.
func (p *Proxy) WriteMetrics(w *metric.Writer) {
	for _, class := range []string{"2xx", "4xx", "5xx"} {
		w.Counter("moldau_rest_responses_total", "Responses of the REST proxy, by class of status.",
			p.responses[class[0]-'0'].Load(), "status", class)
	}
	w.Counter("moldau_rest_produced_records_total", "Records written through the REST proxy.", p.produced.Load())
	w.Counter("moldau_rest_consumed_records_total", "Records sent by the REST proxy.", p.consumed.Load())
	waiting, bytes := p.limits.usage()
	waiting += p.lines.size()
	w.IntGauge("moldau_rest_clients", "Kafka clients of the REST proxy, busy or idle.", p.clients.size())
	w.IntGauge("moldau_rest_waiting_requests", "Long polls and event streams of the REST proxy.", waiting)
	w.IntGauge("moldau_rest_buffered_bytes", "Memory reserved for requests to the REST proxy.", bytes)
}
