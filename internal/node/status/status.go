// Package status serves a broker's HTTP status endpoints: /metrics, /healthz, /readyz and the
// rebalance journal of each group.
//
// There is no metric registry. Each request reads the current values from a [Source], so partitions
// and topics cost nothing between scrapes. The endpoints are read-only, and [Guard] authorizes
// them. The listener binds to the loopback address unless configured otherwise.
//
// In a cluster, the sum of a metric over all nodes counts nothing twice: a partition is reported by
// its leader, and the state of the whole cluster by the active controller. /healthz fails only for
// problems of the node itself and lists those of other nodes as warnings.
package status

import (
	"bufio"
	"compress/gzip" // already linked in by net/http
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/audit"
	"github.com/moldau/moldau/internal/node/certs"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/fetcher"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/prelogin"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/quota"
	"github.com/moldau/moldau/internal/node/remotereader"
	"github.com/moldau/moldau/internal/node/sasl"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/tier"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Stage is the lifecycle stage of a broker.
type Stage int

// The stages.
const (
	Starting Stage = iota // not registered yet
	Serving               // the ports are open; logs may still be recovering
	Stopping
)

// LogDir is one of the broker's log directories.
type LogDir struct {
	Path        string
	Total, Free int64 // bytes on its volume; -1 if unknown
	Failure     error // why it is offline, or nil
	Space       partition.Space
	Futures     int // replicas that are being moved here
	// Flusher syncs the directory's logs. It is nil if the directory could not be opened.
	Flusher *partition.Flusher
}

// Groups holds the metrics of the group coordinator.
type Groups struct {
	ByState     map[group.State]int // classic groups
	Consumers   map[group.State]int // consumer groups (KIP-848)
	Offsets     int                 // committed
	Coordinator rsm.Stats
	Rebalances  Rebalances
	Positions   []group.Position // in any order

	PendingRegexes int // regex subscriptions that are being resolved in the background
}

// Transactions holds the metrics of the transaction coordinator.
type Transactions struct {
	ByState         map[txn.State]int
	AwaitingMarkers int // requests waiting for the previous transaction's markers
	LatePartitions  int // partitions with a transaction open beyond the maximum timeout
	HangingAborted  int // hanging transactions that the broker aborted
	// QueuedVerifications and QueuedMarkers wait to be sent to other brokers.
	QueuedVerifications, QueuedMarkers int
	Coordinator                        rsm.Stats
}

// Replication holds the counters of a broker's leaders and followers.
type Replication struct {
	Fetchers                            fetcher.Stats
	ISRShrinks, ISRExpands, ISRFailures int64
	UnfinishedRepairs, ReplacedLogs     int64 // see replicas.Manager.RepairStats
}

// Source provides the broker state that the endpoints report. Its methods may be called from any
// goroutine at any time, including during startup and shutdown.
type Source interface {
	Stage() Stage
	Self() ident.BrokerID
	Roles() (broker, controller bool)
	ClusterID() string
	// Image is the newest committed metadata that this broker has applied.
	Image() *metadata.Image
	// CommittedOffset is the offset that Image will have once the broker has applied all that it has
	// received.
	CommittedOffset() moldau.Offset
	Quorum() quorum.Status
	// Observers returns the observers of the quorum. Only its leader knows them.
	Observers() []quorum.VoterStatus
	Controller() cluster.ControllerStats
	Replication() Replication
	// Partitions returns the replicas on this broker, in any order.
	Partitions() []*partition.Partition
	// Topics returns the counters of every topic since startup. It includes deleted topics, so that
	// totals never decrease.
	Topics() map[string]*partition.TopicStats
	LogDirs() []LogDir
	Scrubs() logmanager.ScrubStatus
	Cleaner() logmanager.CleanerStatus
	// FailingTasks returns the number of logmanager.Manager.FailingTasks.
	FailingTasks() int
	Recovery() logmanager.RecoveryStatus
	Server() *server.Metrics
	Groups() Groups
	// Journal returns the recorded rebalances of a group, oldest first.
	Journal(group string) []group.Rebalance
	Transactions() Transactions
	// FetchSessions returns the number of fetch sessions, of partitions in them, and of evictions.
	FetchSessions() (count, partitions int, evictions int64)
	// Files returns the statistics of the cache of open log files.
	Files() filecache.Stats
	AuditCounts() []audit.Count
}

// Options configures the handler.
type Options struct {
	Source    Source
	Version   string    // program version; empty if unknown
	StartedAt time.Time // of the process
	// ClockSkew returns how far the node's clock is ahead of the cluster's time. It may be nil.
	ClockSkew func() time.Duration
	Process   func() Process   // defaults to ReadProcess
	Now       func() time.Time // the broker's clock
	// Waiting says what a starting node is waiting for, or returns "". It may be nil.
	Waiting func() string
	// Warnings returns further warnings for /healthz. It may be nil.
	Warnings func() []string
	// Health returns the broker's view of its own and the other brokers' health. It may be nil.
	Health func() *health.Status
	// Strays returns the records that the node has set aside. It may be nil.
	Strays func() []logdir.Stray
	// Quotas returns the usage of the client quotas, and Logins the counters of the SASL listeners by
	// name. Both may be nil.
	Quotas func() []quota.Usage
	Logins func() map[string]*sasl.Counters
	// Prelogin holds the connections that have not logged in. It may be nil.
	Prelogin *prelogin.Limiter
	// Certificates describes the listeners that use TLS. It may be nil.
	Certificates func() []certs.Status
	// Tier and RemoteReader are nil unless the broker has tiered storage.
	Tier         *tier.Manager
	RemoteReader *remotereader.Reader
}

// New returns the handler for the status endpoints.
func New(opt Options) http.Handler {
	if opt.Process == nil {
		opt.Process = ReadProcess
	}
	if opt.Health == nil {
		opt.Health = func() *health.Status { return new(health.Status) }
	}
	p := &endpoints{Options: opt}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", p.index)
	mux.Handle("GET /metrics", limitResponses(p.metrics))
	mux.HandleFunc("GET /healthz", p.health)
	mux.HandleFunc("GET /readyz", p.ready)
	mux.Handle("GET /groups/{group}/journal", limitResponses(p.journal))
	return mux
}

// Serves reports whether path belongs to a status endpoint other than the index.
func Serves(path string) bool {
	return path == "/metrics" || path == "/healthz" || path == "/readyz" ||
		(strings.HasPrefix(path, "/groups/") && strings.HasSuffix(path, "/journal"))
}

// NewStarting returns the handler for a node that has no components to report on yet. waiting is
// as in Options.
func NewStarting(waiting func() string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		writeHealth(w, nil, waitingWarnings(waiting))
	})
	mux.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		writeCheckResult(w, "", startingReasons(waiting))
	})
	return mux
}

func startingReasons(waiting func() string) []string {
	if reasons := waitingWarnings(waiting); reasons != nil {
		return reasons
	}
	return []string{"starting"}
}

// waitingWarnings says what a starting node is waiting for, if anything.
func waitingWarnings(waiting func() string) []string {
	if waiting != nil {
		if reason := waiting(); reason != "" {
			return []string{"starting: " + reason}
		}
	}
	return nil
}

// NewServer returns an HTTP server for handler with timeouts and a header size limit, for use with
// prelogin.Limiter.Serve. That closes connections without a request sooner than these timeouts do.
func NewServer(handler http.Handler, logger *slog.Logger) *http.Server {
	return &http.Server{
		Handler:        handler,
		ErrorLog:       slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		ReadTimeout:    15 * time.Second,
		WriteTimeout:   30 * time.Second,
		IdleTimeout:    3 * time.Minute,
		MaxHeaderBytes: 16 << 10,
	}
}

type endpoints struct {
	Options
	idle     idleRatio
	caughtUp atomic.Bool // see notReadyReasons
}

func (e *endpoints) index(w http.ResponseWriter, _ *http.Request) {
	writeResponse(w, http.StatusOK, "text/plain; charset=utf-8",
		[]byte("/metrics\n/healthz\n/readyz\n/groups/NAME/journal\n"))
}

func (e *endpoints) metrics(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", "Accept-Encoding")
	var dst io.Writer = w
	if acceptsGzip(r.Header.Values("Accept-Encoding")) {
		w.Header().Set("Content-Encoding", "gzip")
		z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails only for an invalid level
		defer z.Close()                                // fails only if the client has disconnected
		dst = z
	}
	writeHeader(w, http.StatusOK, "text/plain; version=0.0.4; charset=utf-8")
	out := bufio.NewWriterSize(dst, 64<<10) // stream the response: 100,000 partitions produce 65 MB
	e.writeMetrics(out)
	_ = out.Flush() // fails only if the client has disconnected
}

// acceptsGzip reports whether the Accept-Encoding header values allow gzip (RFC 9110, 12.5.3).
func acceptsGzip(lines []string) bool {
	for coding := range strings.SplitSeq(strings.Join(lines, ","), ",") {
		name, weight, _ := strings.Cut(coding, ";")
		name = strings.TrimSpace(name)
		if !strings.EqualFold(name, "gzip") && name != "*" {
			continue
		}
		_, q, given := strings.Cut(weight, "=")
		if quality, err := strconv.ParseFloat(strings.TrimSpace(q), 64); !given || (err == nil && quality > 0) {
			return true
		}
	}
	return false
}

// writeMetrics writes all metrics to w. Output stops at the first write error.
func (e *endpoints) writeMetrics(w io.Writer) {
	out := metric.NewWriter(w)
	out.Now = e.Now()
	s := newScrape(out, e.Source)
	s.diskBlocked = e.Health().Report.Disk.For >= blockedScrapeAfter
	isBroker, isController := e.Source.Roles()
	if isBroker {
		s.writeTopics()
		s.writeReplicaManager()
		s.writeLeaders()
		s.writePartitionReplicas()
		s.writeReplication()
		s.writeSickness(e.Health())
		s.writeLogs()
		s.writeLogDirs()
	}
	if isBroker && !s.diskBlocked {
		s.writeCleaner()
		s.writeGroups()
		s.writeTransactions()
	}
	s.writeStrays(e.undecidedStrays())
	if e.Tier != nil {
		s.writeTier(e.Tier.Status())
		s.writeRemoteReads(e.RemoteReader)
	}
	if e.Quotas != nil {
		s.writeQuotas(e.Quotas())
	}
	if e.Logins != nil {
		s.writeLogins(e.Logins())
	}
	if isController {
		s.writeController()
		s.writeQuorumReplicas(e.Now())
	}
	s.writeOffline(isController)
	s.writeQuorum()
	s.writeRequests()
	s.writeSecurity()
	s.writeResourceUsage()
	if e.Prelogin != nil {
		s.writePrelogin(e.Prelogin.Stats())
	}
	if e.Certificates != nil {
		s.writeTLS(e.Certificates())
	}
	s.writeIdleRatio(e.Options, &e.idle)
	s.writeProcess(e.Options)
}

// writeCheckResult responds with 200 and okText if reasons is empty, and otherwise with 503 and one
// reason per line.
func writeCheckResult(w http.ResponseWriter, okText string, reasons []string) {
	if len(reasons) == 0 {
		writeResponse(w, http.StatusOK, "text/plain; charset=utf-8", []byte(okText+"\n"))
		return
	}
	writeResponse(w, http.StatusServiceUnavailable, "text/plain; charset=utf-8",
		[]byte(strings.Join(reasons, "\n")+"\n"))
}

func writeResponse(w http.ResponseWriter, code int, contentType string, body []byte) {
	writeHeader(w, code, contentType)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

func writeHeader(w http.ResponseWriter, code int, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
}
