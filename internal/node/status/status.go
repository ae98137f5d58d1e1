// Package status serves what a person or a monitor asks a broker about itself, over HTTP: /metrics, /healthz and /readyz,
// and the journal of each group's rebalances.
//
// Everything is read at the time of the request from where it arises, so a partition or a topic costs nothing until
// somebody scrapes. The pages change nothing and need no authorization of their own: the listener is on the loopback
// address unless it was configured otherwise.
package status

import (
	"bufio"
	"compress/gzip" // net/http has it anyway
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/store/filecache"
)

// Stage is how far the life of a broker has come.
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
	Total, Free int64 // bytes of its volume; -1 where that cannot be told
	Failure     error // why it is offline, or nil
	Space       partition.Space
	Futures     int // replicas that are being moved here
	// Flusher syncs its logs; nil where the directory could not be opened.
	Flusher *partition.Flusher
}

// Scrubs is what the background reads of sealed segments have done since the start.
type Scrubs struct {
	Bytes       int64 // read
	Corruptions []Corruption
}

// Corruption is a place in a sealed segment that cannot be read.
type Corruption struct {
	Partition moldau.TopicPartition
	Reason    string // with the place
}

// Recovery is how far the opening of logs has come.
type Recovery struct {
	Read   int64         // bytes of batches that were checked in logs that are open
	Active []LogRecovery // the largest first
}

// LogRecovery is a log whose batches are being checked.
type LogRecovery struct {
	Partition   moldau.TopicPartition
	Directory   string // of the broker
	Done, Total int64  // bytes
	Segments    int    // still to be checked, with the one under way
}

// Groups is the groups that a broker coordinates, and how near their coordinator is to its limits.
type Groups struct {
	ByState     map[group.State]int // classic groups
	Consumers   map[group.State]int // groups whose members speak the consumer protocol
	Offsets     int                 // committed
	Coordinator rsm.Stats
	Rebalances  Rebalances

	PendingRegexes int // regex subscriptions that are being resolved in the background
}

// Transactions is the transactional ids that a broker coordinates, and how near their coordinator is to its limits.
type Transactions struct {
	ByState     map[txn.State]int
	Held        int // requests that wait for the markers of the transaction before theirs
	Late        int // partitions with a transaction that is open for longer than any may be
	Aborted     int // transactions that no transactional id had
	Coordinator rsm.Stats
}

// Source is what the pages tell of. Its methods are called from any goroutine, at any time, also while the broker starts
// and stops.
type Source interface {
	Stage() Stage
	Self() moldau.BrokerID
	ClusterID() string
	// Image is the newest committed metadata that this broker has applied.
	Image() *metadata.Image
	Quorum() quorum.Status
	// Partitions are the replicas on this broker, in any order.
	Partitions() []*partition.Partition
	// Topics are the counters of every topic since the start, deleted ones too: totals only rise.
	Topics() map[string]*partition.TopicStats
	LogDirs() []LogDir
	Scrubs() Scrubs
	Cleaner() Cleaner
	Recovery() Recovery
	Server() *server.Metrics
	// Groups is what this broker coordinates.
	Groups() Groups
	// Journal is the rebalances of a group that the broker knows of, the oldest first.
	Journal(group string) []group.Rebalance
	Transactions() Transactions
	// FetchSessions is the number of fetch sessions, the partitions in them, and how many had to make room.
	FetchSessions() (count, partitions int, evictions int64)
	// Files is the files of logs that are open.
	Files() filecache.Stats
}

// Options are the parts of a handler.
type Options struct {
	Source    Source
	Version   string           // of the program; empty where it is unknown
	StartedAt time.Time        // of the process
	Process   func() Process   // the figures of the process; nil takes ReadProcess
	Now       func() time.Time // the broker's clock
}

// New returns the handler of the pages.
func New(opt Options) http.Handler {
	if opt.Process == nil {
		opt.Process = ReadProcess
	}
	p := endpoints{opt, new(idleRatio)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", p.index)
	mux.HandleFunc("GET /metrics", p.metrics)
	mux.HandleFunc("GET /healthz", p.health)
	mux.HandleFunc("GET /readyz", p.ready)
	mux.HandleFunc("GET /groups/{group}/journal", p.journal)
	return mux
}

// NewServer returns an HTTP server for handler that bounds what its clients can take. The caller gives it a listener and
// closes it.
func NewServer(handler http.Handler, logger *slog.Logger) *http.Server {
	return &http.Server{
		Handler: handler, ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
	}
}

type endpoints struct {
	Options
	share *idleRatio
}

func (p endpoints) index(w http.ResponseWriter, _ *http.Request) {
	writeResponse(w, http.StatusOK, "text/plain; charset=utf-8", []byte("/metrics\n/healthz\n/readyz\n/groups/NAME/journal\n"))
}

func (p endpoints) metrics(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Vary", "Accept-Encoding")
	var to io.Writer = w
	if acceptsGzip(r.Header.Values("Accept-Encoding")) {
		w.Header().Set("Content-Encoding", "gzip")
		z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // a level that exists
		defer z.Close()                                // the client went; there is nobody to tell
		to = z
	}
	writeHeader(w, http.StatusOK, "text/plain; version=0.0.4; charset=utf-8")
	out := bufio.NewWriterSize(to, 64<<10) // not all of it at once: 100,000 partitions make 65 MB
	p.writeMetrics(out)
	_ = out.Flush() // likewise
}

// acceptsGzip reports whether a client that sent these lines of Accept-Encoding can read gzip. RFC 9110, 12.5.3.
func acceptsGzip(lines []string) bool {
	for coding := range strings.SplitSeq(strings.Join(lines, ","), ",") {
		name, weight, _ := strings.Cut(coding, ";")
		if name = strings.TrimSpace(name); !strings.EqualFold(name, "gzip") && name != "*" {
			continue
		}
		_, q, given := strings.Cut(weight, "=")
		if quality, err := strconv.ParseFloat(strings.TrimSpace(q), 64); !given || err == nil && quality > 0 {
			return true
		}
	}
	return false
}

// writeMetrics writes every metric to w, whose error ends it.
func (p endpoints) writeMetrics(w io.Writer) {
	s := newScrape(metric.NewWriter(w), p.Source)
	s.writeTopics()
	s.writeReplicaManager()
	s.writePartitionReplicas()
	s.writeReplication()
	s.writeLogs()
	s.writeCleaner()
	s.writeRequests()
	s.writeController()
	s.writeQuorum()
	s.writeGroups()
	s.writeTransactions()
	s.writeResourceUsage()
	s.writeIdleRatio(p.Options, p.share)
	s.writeProcess(p.Options)
}

func (p endpoints) health(w http.ResponseWriter, _ *http.Request) {
	// What is worth a look and no reason to act upon the process goes with the good word.
	writeCheckResult(w, strings.Join(append([]string{"healthy"}, warnings(p.Source)...), "\n"), healthProblems(p.Source))
}

func (p endpoints) ready(w http.ResponseWriter, _ *http.Request) {
	writeCheckResult(w, "ready", notReadyReasons(p.Source))
}

// writeCheckResult answers 200 where nothing is to be said against it, else 503 with the reasons, a line each.
func writeCheckResult(w http.ResponseWriter, okText string, reasons []string) {
	if len(reasons) == 0 {
		writeResponse(w, http.StatusOK, "text/plain; charset=utf-8", []byte(okText+"\n"))
		return
	}
	writeResponse(w, http.StatusServiceUnavailable, "text/plain; charset=utf-8", []byte(strings.Join(reasons, "\n")+"\n"))
}

func writeResponse(w http.ResponseWriter, code int, contentType string, body []byte) {
	writeHeader(w, code, contentType)
	_, _ = w.Write(body) // the client went; there is nobody to tell
}

func writeHeader(w http.ResponseWriter, code int, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
}

// listedProblemsMax is how many offline partitions a complaint names.
const listedProblemsMax = 10

// healthProblems are what keeps the broker from being healthy.
func healthProblems(src Source) (all []string) {
	for _, d := range src.LogDirs() {
		if d.Failure != nil {
			all = append(all, fmt.Sprintf("log directory %s is offline: %v", d.Path, d.Failure))
		}
		if d.Space.Level == partition.SpaceFull {
			all = append(all, fmt.Sprintf("log directory %s is full, clients' records are refused: %d bytes of %d are free, %d are kept back",
				d.Path, d.Space.Free, d.Space.Total, d.Space.Reserve))
		}
	}
	rows := sortedPartitionInfos(src.Partitions())
	all = append(all, partitionProblems(rows, "offline", func(p *partition.Partition) error {
		if isOffline(p) {
			return p.Failure()
		}
		return nil
	})...)
	all = append(all, partitionProblems(rows, "damaged", (*partition.Partition).Corruption)...)
	incomplete := src.Cleaner().Incomplete
	all = append(all, partitionProblems(rows, "not fully compacted", func(p *partition.Partition) error { return incomplete[p] })...)
	for i, d := range src.Scrubs().Corruptions {
		if i == listedProblemsMax {
			all = append(all, fmt.Sprintf("and %d more places in sealed segments are damaged", len(src.Scrubs().Corruptions)-i))
			break
		}
		all = append(all, fmt.Sprintf("partition %s has damaged records: %s", d.Partition, d.Reason))
	}
	if q := src.Quorum(); src.Stage() == Serving && q.Leader == nil {
		all = append(all, "the metadata quorum has no leader: topics cannot be made or changed")
	}
	return all
}

// warnings are what may keep the broker from being healthy soon.
func warnings(src Source) (all []string) {
	for _, d := range src.LogDirs() {
		if d.Space.Level > partition.SpaceOK {
			all = append(all, fmt.Sprintf("warning: log directory %s has little space left: %d bytes of %d are free, below %d clients' records are refused",
				d.Path, d.Space.Free, d.Space.Total, d.Space.Reserve))
		}
	}
	return all
}

// partitionProblems complains about the partitions for which why has an error, the first of them by name.
func partitionProblems(rows []partitionInfo, condition string, check func(*partition.Partition) error) (all []string) {
	n := 0
	for _, row := range rows {
		err := check(row.Partition)
		if err == nil {
			continue
		}
		if n++; n <= listedProblemsMax {
			all = append(all, fmt.Sprintf("partition %s is %s: %v", row.Name, condition, err))
		}
	}
	if n > listedProblemsMax {
		all = append(all, fmt.Sprintf("and %d more partitions are %s", n-listedProblemsMax, condition))
	}
	return all
}

// notReadyReasons is what keeps the broker from being ready, in words.
func notReadyReasons(src Source) []string {
	switch src.Stage() {
	case Starting:
		return []string{"starting"}
	case Stopping:
		return []string{"stopping"}
	}
	all := src.Partitions()
	open := 0
	for _, p := range all {
		if !p.Loading() {
			open++
		}
	}
	if open < len(all) {
		return []string{fmt.Sprintf("recovering: %d of %d partitions are open%s", open, len(all), formatRecovery(src.Recovery()))}
	}
	return nil
}

// formatRecovery is how much a recovery has read, in words; nothing where it had nothing to read.
func formatRecovery(r Recovery) string {
	done := r.Read
	for _, u := range r.Active {
		done += u.Done
	}
	if done == 0 {
		return ""
	}
	text := fmt.Sprintf(", %s of batches are checked", mebibytes(done))
	for i, u := range r.Active {
		if i == listedRecoveriesMax {
			return text + fmt.Sprintf(" and of %d more logs", len(r.Active)-i)
		}
		sep := ", "
		if i == 0 {
			sep = "; now "
		}
		text += fmt.Sprintf("%s%s of %s of %s", sep, mebibytes(u.Done), mebibytes(u.Total), u.Partition)
	}
	return text
}

// listedRecoveriesMax is how many logs that are being read are named.
const listedRecoveriesMax = 3

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// isOffline reports whether a partition is here and cannot be served.
func isOffline(p *partition.Partition) bool { return !p.Online() && !p.Loading() && !p.IsGone() }
