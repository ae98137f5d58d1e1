// Package importer creates a Moldau log directory from the log directories of a stopped Apache
// Kafka node (4.3 or 4.4, KRaft).
//
// NewPlan replays the KRaft metadata log and determines which topics and configs can be imported.
// Plan.Run then copies the partitions, or hard-links their sealed segments. The source directories
// are never modified.
//
// The target is marked as unfinished until every log has been copied and opened once. An
// interrupted import can be run again.
package importer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// Options configures Plan.Run.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	// To is the log directory to create.
	To string
	// Command is the operator's command line. It is shown if a broker is started on an unfinished
	// import.
	Command string
	// Link hard-links sealed segments instead of copying them. The target must be on the same
	// volume.
	Link bool
	// Recover allows importing after an unclean shutdown, and importing logs that end below their
	// high watermark.
	Recover bool
	// Partial allows skipping topics that cannot be imported completely.
	Partial bool
	// Progress, if not nil, receives the imported and total bytes. Calls are serialized.
	Progress func(done, total int64)
}

// Errors that Options.Recover and Options.Partial override.
var (
	ErrUnclean = errors.New("the source was not stopped cleanly")
	ErrPartial = errors.New("topics would be skipped")
)

// ErrRecordsLost means that a log ends below its high watermark. Options.Recover overrides it.
var ErrRecordsLost = errors.New("the log ends below its high watermark")

// Report is the result of an import.
type Report struct {
	To         string `json:"to"`
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"`
	// Recovered describes each truncation or repair made by log recovery.
	Recovered []string `json:"recovered"`
	// Lost lists the logs that end below their checkpointed high watermark.
	Lost []string `json:"lost"`
	// Corrupt lists the corrupt logs. They need a repair.
	Corrupt []string `json:"corrupt"`
	// Open lists the open transactions, which block read_committed consumers until the coordinator
	// ends them.
	Open []string `json:"open_transactions"`
}

// Run executes the plan.
func (p *Plan) Run(ctx context.Context, o Options) (Report, error) {
	if err := p.Check(o); err != nil {
		return Report{}, err
	}
	dir, err := logdir.BeginPopulate(o.Env.FS, o.To, o.Command)
	if err != nil {
		return Report{}, err
	}
	r := importRun{plan: p, opt: o, dir: dir}
	r.mu.report = Report{To: o.To, Recovered: []string{}, Lost: []string{}, Corrupt: []string{}, Open: []string{}}
	r.mu.logs = make(map[moldau.TopicPartition]cluster.BootstrapLog)
	err = r.importAll(ctx)
	return r.mu.report, errors.Join(err, dir.Close())
}

// Check returns the error with which Run would reject o, or nil. It modifies nothing.
func (p *Plan) Check(o Options) error {
	switch {
	case !p.Clean && !o.Recover:
		return ErrUnclean
	case !p.Clean && o.Link:
		return fmt.Errorf("%w: recovery may truncate segments, so they must be copied instead of linked", ErrUnclean)
	}
	var missing []string
	for _, t := range p.Topics {
		if t.SkipReason != "" {
			missing = append(missing, t.Name+": "+t.SkipReason)
		}
	}
	if len(missing) > 0 && !o.Partial {
		return fmt.Errorf("%w: %d of %d, such as %s", ErrPartial, len(missing), len(p.Topics), missing[0])
	}
	for _, s := range p.Sources {
		if env.Within(o.To, s.Path) {
			return fmt.Errorf("%s is inside the source %s, which must not be modified; choose another directory",
				o.To, s.Path)
		}
	}
	if err := logdir.CheckCanPopulate(o.Env.FS, o.To); err != nil {
		return err
	}
	_, free, err := o.Env.FS.Space(nearestExistingDir(o.Env.FS, o.To))
	if err == nil && !o.Link && free < p.Bytes {
		return fmt.Errorf("the volume of %s has %d bytes free, and the import needs %d", o.To, free, p.Bytes)
	}
	return nil
}

// nearestExistingDir returns path, or its nearest ancestor that exists.
func nearestExistingDir(fsys env.FS, path string) string {
	for {
		if _, err := fsys.Stat(path); err == nil || filepath.Dir(path) == path {
			return path
		}
		path = filepath.Dir(path)
	}
}

// importRun holds the state of an import in progress.
type importRun struct {
	plan *Plan
	opt  Options
	dir  *logdir.Directory

	mu struct {
		sync.Mutex
		report Report
		logs   map[moldau.TopicPartition]cluster.BootstrapLog
	}
}

// importConcurrency is the number of partitions imported in parallel. Concurrent syncs share one
// commit of the file system journal.
const importConcurrency = 16

func (r *importRun) importAll(ctx context.Context) error {
	e := r.opt.Env
	id := logdir.Identity{
		ClusterID:   r.plan.ClusterID,
		NodeID:      ident.BrokerID(r.plan.NodeID),
		DirectoryID: ident.NewUUID(e.Rand),
	}
	if err := r.dir.Claim(id); err != nil { // formats the directory
		return err
	}
	type task struct {
		topic Topic
		part  Partition
	}
	var tasks []task
	for _, t := range r.plan.Topics {
		for _, part := range t.Partitions {
			if t.SkipReason == "" {
				tasks = append(tasks, task{t, part})
			}
		}
	}
	err := e.Parallel("import", len(tasks), importConcurrency, func(i int) error {
		t := tasks[i]
		tp := moldau.TopicPartition{Topic: t.topic.Name, Partition: t.part.Partition}
		err := r.copyPartition(ctx, tp, t.part)
		if err == nil {
			err = r.recoverPartition(tp, t.topic, t.part)
		}
		if err != nil {
			return fmt.Errorf("import partition %v: %w", tp, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.mu.report.sort()
	// Bootstrap completes the directory with the metadata and the checkpoints.
	return cluster.Bootstrap(e, r.opt.Logger, r.dir, cluster.BootstrapState{
		Records: r.plan.records(),
		Logs:    r.mu.logs,
		Clean:   len(r.mu.report.Corrupt) == 0, // an unclean start detects the corruption again
	})
}

// sort makes the report independent of the order in which partitions finished.
func (r *Report) sort() {
	for _, lines := range [][]string{r.Recovered, r.Lost, r.Corrupt, r.Open} {
		slices.Sort(lines)
	}
}

// copyPartition copies or links a partition's files into the target and syncs them.
func (r *importRun) copyPartition(ctx context.Context, tp moldau.TopicPartition, part Partition) error {
	fsys, to := r.opt.Env.FS, r.dir.PartitionDir(tp)
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}
	onChunk := func(p []byte) error {
		r.reportProgress(int64(len(p)))
		return ctx.Err()
	}
	for _, name := range part.files {
		if err := ctx.Err(); err != nil {
			return err
		}
		from := filepath.Join(part.Directory, name)
		info, err := fsys.Stat(from)
		if err != nil {
			return err
		}
		if r.opt.Link && part.linkable[name] { // a sealed segment
			if err := fsys.Link(from, filepath.Join(to, name)); err != nil {
				return fmt.Errorf("%w; omit --link to copy the file instead", err)
			}
			r.reportProgress(info.Size())
			continue
		}
		if err := env.CopyFile(fsys, from, filepath.Join(to, name), info.Size(), onChunk); err != nil {
			return err
		}
	}
	return fsys.SyncDir(to)
}

func (r *importRun) reportProgress(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.report.Bytes += n
	if r.opt.Progress != nil {
		r.opt.Progress(min(r.mu.report.Bytes, r.plan.Bytes), r.plan.Bytes)
	}
}

// recoveredLog is the state of a copied log after recovery.
type recoveredLog struct {
	start, end moldau.Offset
	recovery   commitlog.Recovery // what was truncated or rebuilt
	corruption error
	producers  []commitlog.Producer
}

// recoverLog opens the copied log with the same checks as a broker start, and closes it again.
func (r *importRun) recoverLog(
	tp moldau.TopicPartition, t Topic, part Partition, compacted bool,
) (recoveredLog, error) {
	cfg := commitlog.DefaultConfig()
	cfg.CompactEnabled = compacted // recovery then ends the transactions whose markers were removed
	log, err := commitlog.Open(commitlog.Options{
		FS:              r.opt.Env.FS,
		Now:             r.opt.Env.Clock.Now,
		Dir:             r.dir.PartitionDir(tp),
		Partition:       tp,
		TopicID:         t.id,
		Config:          cfg,
		Clean:           r.plan.Clean,
		ShutdownKind:    commitlog.ShutdownUnknown, // Apache Kafka does not record it
		RecoveryPoint:   moldau.Offset(part.RecoveryPoint),
		FirstDirty:      part.firstDirty,
		RequireComplete: !compacted,
		Compacted:       compacted,
		LogStart:        moldau.Offset(part.LogStart),
	})
	var corruption *commitlog.Corruption
	if errors.As(err, &corruption) { // the log is marked as corrupt, like one that can be opened
		return recoveredLog{
			start:      moldau.Offset(part.LogStart),
			end:        moldau.Offset(part.LogStart),
			corruption: offlineError(corruption),
		}, nil
	}
	if err != nil {
		return recoveredLog{}, err
	}
	recovered := recoveredLog{
		start:     log.Start(),
		end:       log.End(),
		recovery:  log.Recovery(),
		producers: log.Producers(),
	}
	if corruption := log.Corruption(); corruption != nil {
		recovered.corruption = corruption
		if recovered.end <= recovered.start {
			recovered.corruption = offlineError(corruption)
		}
	}
	if err := log.Close(); err != nil && !errors.Is(err, commitlog.ErrCorrupt) {
		return recoveredLog{}, err
	}
	return recovered, nil
}

// offlineError describes a corruption that no readable record precedes.
func offlineError(c *commitlog.Corruption) error {
	return fmt.Errorf("offline, because the first batch is corrupt: offset %d, %s at byte %d: %s; nothing was "+
		"deleted. Run: moldau log repair %s", c.Offset, c.File, c.Byte, c.Reason, filepath.Dir(c.File))
}

// recoverPartition recovers the copied log and records its offsets.
func (r *importRun) recoverPartition(tp moldau.TopicPartition, t Topic, part Partition) error {
	// A log that is or was compacted may have offset gaps.
	compacted := part.compacted || strings.Contains(t.Configs["cleanup.policy"], "compact")
	log, err := r.recoverLog(tp, t, part, compacted)
	if err != nil {
		return err
	}
	lost := ""
	if log.corruption == nil && log.end < moldau.Offset(part.HighWatermark) {
		lost = fmt.Sprintf("the committed offsets %d to %d are missing", log.end, part.HighWatermark-1)
	}
	if lost != "" && !r.opt.Recover {
		return fmt.Errorf("%s: %w", lost, ErrRecordsLost)
	}
	var unreadable []logtool.Finding
	if compacted { // also if it is corrupt: a repair would otherwise truncate it at the first gap
		unreadable, err = fillGaps(r.opt.Env.FS, r.dir.PartitionDir(tp), log.end)
		if err != nil {
			return err
		}
	}
	found := cluster.BootstrapLog{
		TopicID:       t.id,
		RecoveryPoint: log.end,
		HighWatermark: min(moldau.Offset(part.HighWatermark), log.end),
		Start:         log.start,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	report := &r.mu.report
	report.Partitions++
	for _, note := range log.recovery.Notes {
		report.Recovered = append(report.Recovered, fmt.Sprintf("%v: %s", tp, note))
	}
	if log.recovery.Reason != "" && log.corruption == nil {
		report.Recovered = append(report.Recovered, fmt.Sprintf("%v: truncated at offset %d, %d bytes: %s",
			tp, log.recovery.TruncatedAt, log.recovery.TruncatedBytes, log.recovery.Reason))
	}
	if lost != "" {
		report.Lost = append(report.Lost, fmt.Sprintf("%v: %s", tp, lost))
	}
	if log.corruption != nil {
		report.Corrupt = append(report.Corrupt, fmt.Sprintf("%v: %v", tp, log.corruption))
		found.RecoveryPoint = moldau.Offset(part.RecoveryPoint) // the readable log ends before the synced data does
	} else if len(unreadable) > 0 { // in a segment that recovery has not read
		f := unreadable[0]
		report.Corrupt = append(report.Corrupt, fmt.Sprintf(
			"%v: %s at offset %d, %s at byte %d: %s; nothing was deleted. Run: moldau log repair %s",
			tp, f.Kind, f.Offset, f.File, f.From, f.Description, r.dir.PartitionDir(tp)))
	}
	report.Open = append(report.Open, cluster.OpenTransactions(tp, log.producers)...)
	r.mu.logs[tp] = found
	return nil
}

// fillGaps appends an empty batch to each segment that does not reach the next segment's base
// offset. Apache Kafka's compaction leaves such gaps. Moldau's keeps the last batch of each
// segment, so that recovery can treat a gap as a lost segment. It replaces the segment file with an
// extended copy, so the source of a hard link stays unchanged.
//
// It reads the whole log, and returns the unreadable data that it finds.
func fillGaps(fsys env.FS, dir string, end moldau.Offset) (unreadable []logtool.Finding, err error) {
	report, err := logtool.VerifyLog(logtool.VerifyOptions{FS: fsys, Dir: dir, RecoveryPoint: end, Clean: true})
	if err != nil {
		return nil, err
	}
	if err := logtool.PlanFillGaps(fsys, report).Apply(); err != nil {
		return nil, fmt.Errorf("fill offset gaps left by compaction: %w", err)
	}
	for _, f := range report.Findings {
		if f.Kind == logtool.CorruptData || f.Kind == logtool.Unreadable {
			unreadable = append(unreadable, f)
		}
	}
	return unreadable, nil
}

// records returns the target's metadata: topics, configs, ACLs, users, quotas, and partitions with
// this node as the only replica. Leader epochs are preserved.
func (p *Plan) records() (recs []schema.Record) {
	node := []ident.BrokerID{ident.BrokerID(p.NodeID)}
	for _, t := range p.Topics {
		if t.SkipReason != "" {
			continue
		}
		recs = append(recs, &schema.Topic{Name: t.Name, ID: t.id})
		for _, part := range t.Partitions {
			recs = append(recs, &schema.Partition{
				Partition:      part.Partition,
				TopicID:        t.id,
				Replicas:       node,
				ISR:            node,
				Leader:         node[0],
				LeaderEpoch:    ident.LeaderEpoch(part.LeaderEpoch),
				PartitionEpoch: part.partitionEpoch,
			})
		}
		recs = append(recs, configRecords(metadata.Resource{Type: schema.TopicResource, Name: t.Name}, t.Configs)...)
	}
	for _, r := range p.Configs {
		recs = append(recs, configRecords(r.resource, r.values)...)
	}
	recs = append(recs, p.Security.records...)
	if p.NextProducerID > 0 {
		// No broker owns this record, which only sets the next producer ID.
		recs = append(recs, &schema.ProducerIDs{
			Broker: ident.NoBroker,
			Epoch:  -1,
			Next:   ident.ProducerID(p.NextProducerID),
		})
	}
	return recs
}

func configRecords(r metadata.Resource, set map[string]string) (recs []schema.Record) {
	for _, name := range slices.Sorted(maps.Keys(set)) {
		value := set[name]
		recs = append(recs, &schema.Config{ResourceType: r.Type, ResourceName: r.Name, Name: name, Value: &value})
	}
	return recs
}
