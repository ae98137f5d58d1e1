package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Clients may have seen leader epochs and producer IDs that were issued after the backup. A restore
// skips far ahead so that these are never reused with a different meaning. The leader epoch grows
// by one per broker start.
const (
	leaderEpochsSkipped = 10_000
	producerIDsSkipped  = 1_000_000_000
)

// RestoreOptions configures Manifest.Restore.
type RestoreOptions struct {
	Env    env.Env
	Logger *slog.Logger
	Repo   string
	// To is the log directory to create. It must be empty or not exist.
	To string
	// Command is the operator's command line. It is shown if a broker is started on an unfinished
	// restore.
	Command string
	// Incomplete allows restoring a backup with missing partitions, which will be offline.
	Incomplete bool
	// Progress, if not nil, receives the restored and total bytes. Calls are serialized.
	Progress func(done, total int64)
	// OnOpenTransaction, if not nil, receives a description of each transaction that is open in the
	// backup. Calls are serialized.
	OnOpenTransaction func(line string)
}

// ErrIncomplete is returned for a backup with missing partitions.
var ErrIncomplete = errors.New("the backup is not complete")

// Check returns the error with which Restore would reject o, or nil. It modifies nothing.
func (m *Manifest) Check(o RestoreOptions) error {
	if n := len(m.Missing); n > 0 && !o.Incomplete {
		return fmt.Errorf("%w: it lacks %d partitions, such as %s-%d: %s", ErrIncomplete, n, m.Missing[0].Topic, m.Missing[0].Partition, m.Missing[0].Reason)
	}
	return logdir.CheckCanPopulate(o.Env.FS, o.To)
}

// Restore creates a log directory from the backup. A broker starts on it as it would after a power
// loss.
//
// Every file is verified against its checksum. Every log that is not marked as corrupt is fully
// recovered and must reach its recorded end offset. An interrupted restore leaves a directory that
// brokers reject, and can be run again.
func (m *Manifest) Restore(ctx context.Context, o RestoreOptions) error {
	if err := m.Check(o); err != nil {
		return err
	}
	dir, err := logdir.BeginPopulate(o.Env.FS, o.To, o.Command)
	if err != nil {
		return err
	}
	r := restorer{m: m, o: o, dir: dir, total: m.Bytes()}
	r.mu.logs = make(map[moldau.TopicPartition]cluster.BootstrapLog)
	return errors.Join(r.restoreAll(ctx), dir.Close())
}

// restorer holds the state of a restore in progress.
type restorer struct {
	m     *Manifest
	o     RestoreOptions
	dir   *logdir.Directory
	total int64

	mu struct {
		sync.Mutex
		done int64
		logs map[moldau.TopicPartition]cluster.BootstrapLog
	}
}

// restoreConcurrency is the number of partitions restored in parallel. Concurrent syncs share one
// commit of the file system journal.
const restoreConcurrency = 16

func (r *restorer) restoreAll(ctx context.Context) error {
	recs, err := r.metadataRecords()
	if err != nil {
		return err
	}
	err = r.dir.Claim(logdir.Identity{
		ClusterID: r.m.ClusterID, NodeID: moldau.BrokerID(r.m.NodeID), DirectoryID: moldau.NewUUID(r.o.Env.Rand),
	})
	if err != nil {
		return err
	}
	err = r.o.Env.Parallel("restore", len(r.m.Partitions), restoreConcurrency, func(i int) error {
		p := r.m.Partitions[i]
		if err := r.restorePartition(ctx, p); err != nil {
			return fmt.Errorf("restore partition %v: %w", p.topicPartition(), err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	lost := make(map[moldau.TopicPartition]moldau.TopicID)
	for _, l := range r.m.Missing {
		id, err := moldau.ParseUUID(l.TopicID)
		if err != nil {
			return err
		}
		lost[moldau.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = id
	}
	return cluster.Bootstrap(r.o.Env, r.o.Logger, r.dir, cluster.BootstrapState{
		Records: recs, Logs: r.mu.logs, Lost: lost,
		// Clients may have progressed past the backup, so their transactions are handled as after a
		// power loss.
		Clean: false,
	})
}

// metadataRecords returns the backup's metadata, rewritten for a new run: broker registrations and
// replica assignments are reset, and leader epochs and producer IDs skip ahead.
func (r *restorer) metadataRecords() ([]schema.Record, error) {
	dir := filepath.Join(r.o.Repo, r.m.ID)
	var data []byte
	err := r.m.Metadata.read(r.o.Env.FS, dir, func(p []byte) error {
		data = append(data, p...)
		return nil
	})
	var recs, kept []schema.Record
	if err == nil {
		recs, err = cluster.DecodeRecords(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, r.m.Metadata.Name), err)
	}
	node := []moldau.BrokerID{moldau.BrokerID(r.m.NodeID)}
	ids := &schema.ProducerIDs{Broker: moldau.NoBroker, Epoch: -1, Next: producerIDsSkipped}
	for _, rec := range recs {
		switch rec := rec.(type) {
		case *schema.RegisterBroker:
			continue // the first start registers the broker
		case *schema.Partition:
			rec.Replicas, rec.ISR, rec.Leader, rec.Directories = node, node, node[0], nil
			rec.Removing, rec.Adding, rec.ELR, rec.LastKnownELR = nil, nil, nil, nil
			rec.LeaderEpoch += leaderEpochsSkipped
		case *schema.ProducerIDs:
			ids.Next += rec.Next
			continue
		}
		kept = append(kept, rec)
	}
	return append(kept, ids), nil
}

// restorePartition copies one log into place and recovers it.
func (r *restorer) restorePartition(ctx context.Context, p Partition) error {
	fsys, tp := r.o.Env.FS, p.topicPartition()
	to := r.dir.PartitionDir(tp)
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}
	for _, f := range p.Files {
		if err := r.restoreFile(ctx, f, filepath.Join(to, path.Base(f.Name))); err != nil {
			return err
		}
	}
	if err := fsys.SyncDir(to); err != nil {
		return err
	}
	id, err := moldau.ParseUUID(p.TopicID)
	if err != nil {
		return err
	}
	if p.Corruption != "" { // the broker detects it from the same checkpoints; an operator repairs it
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.logs[tp] = cluster.BootstrapLog{TopicID: id, RecoveryPoint: p.End, HighWatermark: p.End, Start: p.Start}
		return nil
	}
	// The backup has no indexes, so Open reads every segment. The whole log is declared synced,
	// which allows offset gaps left by compaction.
	log, err := commitlog.Open(commitlog.Options{
		FS: fsys, Now: r.o.Env.Clock.Now, Dir: to, Partition: tp, TopicID: id, Config: commitlog.DefaultConfig(),
		RecoveryPoint: p.End, LogStart: p.Start,
	})
	if err != nil {
		return err
	}
	start, end, corruption, producers := log.Start(), log.End(), log.Corruption(), log.Producers()
	err = log.Close()
	switch {
	case corruption != nil:
		return corruption
	case err != nil:
		return err
	case end != p.End || start != p.Start:
		return fmt.Errorf("restored log has offsets %d to %d, but the manifest lists %d to %d", start, end, p.Start, p.End)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.logs[tp] = cluster.BootstrapLog{TopicID: id, RecoveryPoint: end, HighWatermark: end, Start: start}
	for _, line := range cluster.OpenTransactions(tp, producers) {
		if r.o.OnOpenTransaction != nil {
			r.o.OnOpenTransaction(line)
		}
	}
	return nil
}

func (r *restorer) reportProgress(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.done += n
	if r.o.Progress != nil {
		r.o.Progress(r.mu.done, r.total)
	}
}

// restoreFile copies a file from the backup and verifies its checksum.
func (r *restorer) restoreFile(ctx context.Context, f File, to string) error {
	fsys := r.o.Env.FS
	out, err := fsys.Create(to)
	if err != nil {
		return err
	}
	at := int64(0)
	err = f.read(fsys, filepath.Join(r.o.Repo, r.m.ID), func(b []byte) error {
		_, err := out.WriteAt(b, at)
		at += int64(len(b))
		r.reportProgress(int64(len(b)))
		return errors.Join(err, ctx.Err())
	})
	if err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("%s: %w", strings.Join([]string{r.o.Repo, r.m.ID, f.Name}, "/"), err)
	}
	return nil
}
