package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/control/formation"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// skip is how far a restore advances the leader epochs and the next producer ID. Clients may have
// seen values that were issued after the backup, which must not be reused with a different meaning.
type skip struct {
	leaderEpochs ident.LeaderEpoch
	producerIDs  ident.ProducerID
}

// leaderEpochsSkippedMin is the number of leader epochs that are skipped for a new backup.
const leaderEpochsSkippedMin = 10_000

// skipAt returns the skip for a restore at the given time. It grows by one leader epoch per
// second and one producer ID per millisecond, which is faster than a cluster uses them. A
// second restore therefore also skips the values that the first restored cluster has issued.
func (m *Manifest) skipAt(now time.Time) skip {
	const ageMax = 10 * 365 * 24 * time.Hour // a wrong clock must not exhaust the leader epochs
	age := min(max(now.Sub(time.UnixMilli(m.CreatedMs)), 0), ageMax)
	return skip{
		leaderEpochs: leaderEpochsSkippedMin + ident.LeaderEpoch(age/time.Second),
		producerIDs:  ident.ProducerID(max(now.UnixMilli(), m.CreatedMs)),
	}
}

// RestoreOptions configures Manifest.Restore.
type RestoreOptions struct {
	Env    env.Env
	Logger *slog.Logger
	Repo   Repository
	// To is the log directory to create. It must be empty or not exist.
	To string
	// Layout selects the node to restore. The zero value restores the backup of a single broker.
	Layout Layout
	// Copy restores a cluster that can run beside the original, with CopyLayout instead of Layout. It has
	// a new cluster ID and no mirrors, deletes nothing by retention, and only reads the remote store.
	Copy bool
	// Topics limits a copy to the topics whose whole name matches one of these regular expressions.
	Topics []string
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

// ErrNoTopic is returned if a pattern of RestoreOptions.Topics matches nothing.
var ErrNoTopic = errors.New("the backup has no topic")

// Check returns the error with which Restore would reject o. Otherwise it returns the manifest of the
// part of the backup that Restore would copy to the node. It modifies nothing.
func (m *Manifest) Check(ctx context.Context, o RestoreOptions) (*Manifest, error) {
	r, err := m.newRestorer(ctx, o)
	if err != nil {
		return nil, err
	}
	return r.manifest, nil
}

// Restore creates the log directory of one node from the backup, with the replicas that o.Layout
// assigns to it. It reads only the files of these. The nodes start as they would after a power loss.
//
// Every file is verified against its checksum. Every log that is not marked as corrupt is fully
// recovered and must reach its recorded end offset. An interrupted restore leaves a directory that
// brokers reject, and can be run again.
func (m *Manifest) Restore(ctx context.Context, o RestoreOptions) error {
	r, err := m.newRestorer(ctx, o)
	if err != nil {
		return err
	}
	if r.dir, err = logdir.BeginPopulate(o.Env.FS, o.To, o.Command); err != nil {
		return err
	}
	return errors.Join(r.restoreAll(ctx), r.dir.Close())
}

func (m *Manifest) newRestorer(ctx context.Context, o RestoreOptions) (*restorer, error) {
	if o.Copy {
		o.Layout = CopyLayout()
	}
	plan, err := m.Plan(o.Layout)
	if err != nil {
		return nil, err
	}
	if err := logdir.CheckCanPopulate(o.Env.FS, o.To); err != nil {
		return nil, err
	}
	original, err := m.readMetadata(ctx, o.Repo)
	if err != nil {
		return nil, err
	}
	recs := slices.Collect(original.Records()) // in today's format, which that of the backup may precede
	nodePart := *m
	if o.Copy {
		nodePart.ClusterID = ident.NewUUID(o.Env.Rand).String()
		if recs, err = copyRecords(original, o.Topics); err != nil {
			return nil, err
		}
	} else {
		nodePart.RestoredDefaults = settingsThatKeepMore(original)
	}
	// rewrite assigns the replicas to the new brokers. hosted has the partitions of this node.
	recs, hosted := plan.rewrite(recs, m.skipAt(o.Env.Clock.Now()))
	recs, nodePart.ReadOnlyTopics = withReadOnlyTopics(recs)
	if brokers := originalBrokers(original); len(nodePart.ReadOnlyTopics) > 0 && len(brokers) > 0 {
		nodePart.RemoteURL = brokers[0].Static[config.RemoteStorageURLKey]
	}
	nodePart.Partitions = slices.DeleteFunc(slices.Clone(m.Partitions), func(p Partition) bool {
		return !hosted[p.topicPartition()]
	})
	nodePart.Missing = slices.DeleteFunc(slices.Clone(m.Missing), func(l Missing) bool {
		return !hosted[moldau.TopicPartition{Topic: l.Topic, Partition: l.Partition}]
	})
	missing := m.Missing
	if o.Copy { // the topics that it leaves out do not matter
		missing = nodePart.Missing
	}
	if len(missing) > 0 && !o.Incomplete {
		return nil, fmt.Errorf("%w: it lacks %d partitions, such as %s-%d: %s",
			ErrIncomplete, len(missing), missing[0].Topic, missing[0].Partition, missing[0].Reason)
	}
	r := &restorer{manifest: &nodePart, opt: o, plan: plan, records: recs, total: nodePart.Bytes()}
	r.mu.logs = make(map[moldau.TopicPartition]cluster.BootstrapLog)
	return r, nil
}

// originalBrokers returns the config layers of the brokers in im.
func originalBrokers(im *metadata.Image) (brokers []config.Layers) {
	for b := range im.Brokers() {
		brokers = append(brokers, controller.RegisteredLayers(im, b))
	}
	return brokers
}

// settingsThatKeepMore returns, as key=value, the settings without which a restored node would have
// a shorter retention than the brokers in im.
func settingsThatKeepMore(im *metadata.Image) (settings []string) {
	brokers := originalBrokers(im)
	for i := range brokers {
		brokers[i].Default = nil // the restored metadata has those, and an operator may delete them later
	}
	for _, d := range config.RestoredDefaults(brokers) {
		if d.KeepsMore {
			settings = append(settings, d.Name+"="+d.Value)
		}
	}
	return settings
}

// withReadOnlyTopics makes the tiered topics read-only, because the original cluster may still use
// their objects. It also returns the names of these topics.
func withReadOnlyTopics(recs []staterecord.Record) (changed []staterecord.Record, topics []string) {
	im, _ /* delta */ := metadata.Empty().Apply(0 /* offset */, 0 /* epoch */, recs)
	for t := range im.TieredTopics() {
		topics = append(topics, t.Name)
	}
	if im.IsBackupCopy() { // it owns nothing
		return recs, topics
	}
	return append(recs, controller.DisownAsCopy(im)...), topics
}

// restorer holds the state of a restore in progress.
type restorer struct {
	manifest *Manifest // with only the partitions of this node
	plan     Plan
	records  []staterecord.Record // the metadata of the restored cluster
	opt      RestoreOptions
	dir      *logdir.Directory
	total    int64 // bytes to restore

	mu struct {
		sync.Mutex
		done int64 // bytes restored
		logs map[moldau.TopicPartition]cluster.BootstrapLog
	}
}

// restoreConcurrency is the number of partitions restored in parallel. Concurrent syncs share one
// commit of the file system journal.
const restoreConcurrency = 16

func (r *restorer) restoreAll(ctx context.Context) error {
	founder := r.plan.founder(r.manifest) // the first voter, which the other nodes join
	id := logdir.Identity{
		ClusterID:   r.manifest.ClusterID,
		NodeID:      ident.BrokerID(r.plan.Node),
		DirectoryID: founder.Directory,
	}
	// Every node but the founder starts without metadata, and fetches it after joining.
	joins := id.NodeID != founder.ID
	if joins {
		id.DirectoryID = ident.NewUUID(r.opt.Env.Rand)
	}
	if err := r.dir.Claim(id); err != nil { // formats the directory
		return err
	}
	if err := r.dir.WriteRestoredDefaults(r.manifest.RestoredDefaults); err != nil {
		return err
	}
	// The node will accept only nodes with the same founder, which excludes the original cluster.
	err := formation.WriteRestored(r.opt.Env.FS, filepath.Join(r.dir.Path(), cluster.MetadataDir),
		id.DirectoryID, founder)
	if err != nil {
		return err
	}
	err = r.opt.Env.Parallel("restore", len(r.manifest.Partitions), restoreConcurrency, func(i int) error {
		p := r.manifest.Partitions[i]
		if err := r.restorePartition(ctx, p); err != nil {
			return fmt.Errorf("restore partition %v: %w", p.topicPartition(), err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	lost := make(map[moldau.TopicPartition]ident.TopicID)
	for _, l := range r.manifest.Missing {
		id, err := ident.ParseUUID(l.TopicID)
		if err != nil {
			return err
		}
		lost[moldau.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = id
	}
	// Bootstrap completes the directory with the metadata and the checkpoints. The lost partitions,
	// which the backup lacks, start offline.
	return cluster.Bootstrap(r.opt.Env, r.opt.Logger, r.dir, cluster.BootstrapState{
		Records: r.records,
		Joins:   joins,
		Logs:    r.mu.logs,
		Lost:    lost,
	})
}

// readMetadata returns the backup's metadata.
func (m *Manifest) readMetadata(ctx context.Context, repo Repository) (im *metadata.Image, err error) {
	var data []byte
	err = m.Metadata.read(ctx, repo, m.ID, func(p []byte) error {
		data = append(data, p...)
		return nil
	})
	if err == nil {
		im, err = cluster.DecodeImage(data, 0 /* offset */)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", repo.Path(m.Metadata.pathIn(m.ID)), err)
	}
	return im, nil
}

// restorePartition copies one log into place and recovers it.
func (r *restorer) restorePartition(ctx context.Context, p Partition) error {
	fsys := r.opt.Env.FS
	tp := p.topicPartition()
	to := r.dir.PartitionDir(tp)
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}
	if err := checkPartitionDir(fsys, to); err != nil {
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
	id, err := ident.ParseUUID(p.TopicID)
	if err != nil {
		return err
	}
	if p.Tombstones != nil || p.FirstDirty > 0 {
		removed := cmp.Or(p.Tombstones, &tombstone.Removed{KnownFrom: p.FirstDirty})
		if err := commitlog.WriteRemovedTombstones(fsys, to, *removed, p.FirstDirty); err != nil {
			return err
		}
	}
	// A corrupt log is not opened. The broker finds the corruption again, and an operator repairs
	// it.
	if p.Corruption != "" {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.logs[tp] = cluster.BootstrapLog{TopicID: id, RecoveryPoint: p.End, HighWatermark: p.End, Start: p.Start}
		return nil
	}
	// The backup has no indexes, so Open reads every segment. The whole log is declared synced,
	// which allows offset gaps left by compaction.
	log, err := commitlog.Open(commitlog.Options{
		FS:                     fsys,
		Now:                    r.opt.Env.Clock.Now,
		Dir:                    to,
		Partition:              tp,
		TopicID:                id,
		Config:                 commitlog.DefaultConfig(),
		RecoveryPoint:          p.End,
		FirstDirty:             p.FirstDirty, // ends the transactions whose markers compaction has removed
		LogStart:               p.Start,
		ReplayExpiresProducers: true,
	})
	if err != nil {
		return err
	}
	start := log.Start()
	end := log.End()
	corruption := log.Corruption()
	producers := log.Producers()
	err = log.Close()
	switch {
	case corruption != nil:
		return corruption
	case err != nil:
		return err
	case end != p.End || start != p.Start:
		return fmt.Errorf("restored log has offsets %d to %d, but the manifest lists %d to %d",
			start, end, p.Start, p.End)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.logs[tp] = cluster.BootstrapLog{TopicID: id, RecoveryPoint: end, HighWatermark: end, Start: start}
	for _, line := range cluster.OpenTransactions(tp, producers) {
		if r.opt.OnOpenTransaction != nil {
			r.opt.OnOpenTransaction(line)
		}
	}
	return nil
}

func (r *restorer) reportProgress(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.done += n
	if r.opt.Progress != nil {
		r.opt.Progress(r.mu.done, r.total)
	}
}

// restoreFile copies a file from the backup and verifies its checksum.
func (r *restorer) restoreFile(ctx context.Context, f File, to string) error {
	fsys := r.opt.Env.FS
	out, err := fsys.Create(to)
	if err != nil {
		return err
	}
	at := int64(0)
	err = f.read(ctx, r.opt.Repo, r.manifest.ID, func(b []byte) error {
		_, err := out.WriteAt(b, at)
		at += int64(len(b))
		r.reportProgress(int64(len(b)))
		return errors.Join(err, ctx.Err())
	})
	if err == nil {
		err = out.Sync()
	}
	// The prefix says which file was being restored. An error of the target has its own path too.
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("%s: %w", r.opt.Repo.Path(f.pathIn(r.manifest.ID)), err)
	}
	if ns := f.modifiedNs(); ns != 0 {
		return fsys.SetModTime(to, time.Unix(0, ns))
	}
	return nil
}
