// Package backup copies a broker's data into a repository, verifies backups, and restores them to a
// new log directory.
//
// A backup reads the log directories directly while the broker keeps running. This is safe because
// sealed segments are immutable, as is the part of the active segment below the high watermark. The
// end offset of each partition is obtained once, over the Kafka protocol; see BrokerOffsets.
//
// Backups are incremental: a sealed segment that the previous backup already holds is hard-linked
// instead of copied. The manifest, which lists every file with its SHA-256, is written last. See
// docs/adr/0008-online-backup.md for the rationale.
package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/logdir"
)

// BrokerOffsets is the state reported by a running broker. The partition offsets must be queried
// before MetadataEnd, so that a backup's metadata is never older than its partitions.
type BrokerOffsets struct {
	ClusterID string
	Starts    map[moldau.TopicPartition]moldau.Offset
	Ends      map[moldau.TopicPartition]moldau.Offset // high watermarks
	Failed    map[moldau.TopicPartition]string        // error text for partitions whose offsets are unavailable
	// MetadataEnd is the offset after the last committed entry of the metadata log.
	MetadataEnd moldau.Offset
}

// Options configures Create.
type Options struct {
	Env env.Env
	// Repo is the repository directory. It is created if it does not exist.
	Repo string
	// From lists the broker's log directories, including the metadata log directory.
	From []string
	// QueryBroker fetches the offsets from the running broker. It is not called if the broker is
	// stopped.
	QueryBroker func(context.Context) (BrokerOffsets, error)
	// BytesPerSecond limits the copy rate. Zero means no limit.
	BytesPerSecond int64
	// Progress, if not nil, receives the number of finished and total partitions and the bytes
	// copied.
	Progress func(done, total int, bytes int64)
}

// CreateResult describes a completed backup.
type CreateResult struct {
	*Manifest
	Copied int64 // bytes
	Shared int64 // bytes hard-linked from the previous backup
}

// queryAttemptsMax limits how often the broker is queried. The query is repeated if a topic is
// created between the offsets response and the metadata response.
const queryAttemptsMax = 10

// Create creates a backup in o.Repo. The backup directory has the suffix ".unfinished" until Create
// succeeds. Problems with individual partitions are not errors: they are reported by
// Manifest.Missing and Manifest.CorruptPartitions.
//
// Each partition is copied up to the high watermark that the broker reported, so the backup
// contains every record acknowledged before it started and reflects a single point in time. If the
// broker is stopped, the logs are copied in full.
func Create(ctx context.Context, o Options) (CreateResult, error) {
	for _, dir := range o.From {
		if env.Within(o.Repo, dir) || env.Within(dir, o.Repo) {
			return CreateResult{}, fmt.Errorf("repository %s and log directory %s overlap; choose a separate directory, preferably on another disk", o.Repo, dir)
		}
	}
	t := &creator{o: o, fsys: o.Env.FS, reuse: make(map[string]File), preopened: make(map[moldau.TopicPartition]segmentSet)}
	if err := t.begin(); err != nil {
		return CreateResult{}, err
	}
	defer t.release()
	if err := t.inspectSources(ctx); err != nil {
		return CreateResult{}, err
	}
	if err := t.copyPartitions(ctx); err != nil {
		return CreateResult{}, err
	}
	if err := t.finish(); err != nil {
		return CreateResult{}, err
	}
	return CreateResult{&t.manifest, t.copied, t.shared}, nil
}

// creator holds the state of a backup in progress.
type creator struct {
	o             Options
	fsys          env.FS
	locks         []interface{ Close() error }
	sources       []*logdir.Directory
	metadataDir   string // the directory that holds the metadata log
	live          BrokerOffsets
	offline       bool // the broker is stopped, and the backup holds the source locks
	image         *metadata.Image
	partitionDirs map[moldau.TopicPartition]logdir.PartitionDir
	preopened     map[moldau.TopicPartition]segmentSet // compacted logs opened before they are copied
	manifest      Manifest
	dir           string          // the unfinished backup's directory
	previousDir   string          // the previous backup's directory
	reuse         map[string]File // the previous backup's sealed segments, by topic ID and name

	starts, recoveryPoints, firstDirty map[moldau.TopicPartition]moldau.Offset // from the checkpoint files

	started           time.Time
	copied, shared    int64
	done, reportedMiB int // partitions finished; MiB copied at the last progress report
}

// release closes all open files and locks. Errors are ignored, because process exit releases the
// locks too.
func (t *creator) release() {
	for _, h := range t.preopened {
		h.release()
	}
	for _, l := range slices.Backward(t.locks) {
		_ = l.Close()
	}
}

// begin locks the repository, deletes unfinished backups and creates the directory of the new
// backup.
func (t *creator) begin() error {
	if err := t.fsys.MkdirAll(t.o.Repo); err != nil {
		return err
	}
	lock, err := t.fsys.Lock(filepath.Join(t.o.Repo, lockName))
	if errors.Is(err, env.ErrLocked) {
		return fmt.Errorf("another backup is in progress in %s: %w", t.o.Repo, err)
	}
	if err != nil {
		return err
	}
	t.locks = append(t.locks, lock)
	entries, err := t.fsys.ReadDir(t.o.Repo)
	if err == nil {
		for _, e := range entries {
			if strings.HasSuffix(e.Name(), unfinishedName) {
				err = errors.Join(err, t.fsys.RemoveAll(filepath.Join(t.o.Repo, e.Name())))
			}
		}
	}
	if err == nil {
		err = t.createBackupDir()
	}
	if err != nil {
		t.release()
	}
	return err
}

// createBackupDir assigns the backup an ID, which is based on the current time and sorts after all
// existing IDs, and creates its directory.
func (t *creator) createBackupDir() error {
	now := t.o.Env.Clock.Now().UTC()
	t.started = now
	ids, err := List(t.fsys, t.o.Repo)
	if err != nil {
		return err
	}
	id := now.Format("20060102T150405Z")
	if n := len(ids); n > 0 && ids[n-1] >= id {
		id = nextID(ids[n-1])
	}
	t.manifest = Manifest{
		Magic: manifestMagic, Version: manifestVersion, ID: id, CreatedMs: now.UnixMilli(), Partitions: []Partition{}, Missing: []Missing{},
	}
	t.dir = filepath.Join(t.o.Repo, id+unfinishedName)
	return t.fsys.MkdirAll(t.dir)
}

// nextID returns an ID that sorts after id: 20261127T110000Z, 20261127T110000Z-002, -003.
func nextID(id string) string {
	stem, n, found := strings.Cut(id, "-")
	count := 2
	if found {
		_, _ = fmt.Sscanf(n, "%d", &count) // an unparsable suffix leaves count at 2
		count++
	}
	return fmt.Sprintf("%s-%03d", stem, count)
}

// inspectSources opens the log directories, queries the broker, and reads the metadata and the
// previous backup's manifest.
func (t *creator) inspectSources(ctx context.Context) error {
	for _, path := range t.o.From {
		d, err := logdir.Inspect(t.fsys, path)
		if err != nil && cluster.HasMetadata(t.fsys, path) { // a metadata.log.dir that is not in log.dirs
			t.metadataDir = path
			continue
		}
		if err != nil {
			return err
		}
		id, _ := d.Identity()
		if len(t.sources) == 0 {
			t.manifest.ClusterID, t.manifest.NodeID = id.ClusterID, int32(id.NodeID)
		}
		switch {
		case id.Apache:
			return fmt.Errorf("%s: %w", path, logdir.ErrApache)
		case id.ClusterID != t.manifest.ClusterID || int32(id.NodeID) != t.manifest.NodeID:
			return fmt.Errorf("%s belongs to node %d of cluster %s, but %s does not; all directories must belong to one broker",
				t.o.From[0], t.manifest.NodeID, t.manifest.ClusterID, path)
		}
		t.sources = append(t.sources, d)
		if cluster.HasMetadata(t.fsys, path) {
			t.metadataDir = path
		}
	}
	if t.metadataDir == "" || len(t.sources) == 0 {
		return fmt.Errorf("none of %s contains the metadata log; also specify the metadata.log.dir directory", strings.Join(t.o.From, ", "))
	}
	if err := t.lockSourcesIfStopped(); err != nil {
		return err
	}
	if err := t.loadMetadata(ctx); err != nil {
		return err
	}
	if err := t.locatePartitions(); err != nil {
		return err
	}
	if err := t.preopenCompactedLogs(ctx); err != nil {
		return err
	}
	return t.loadPreviousBackup()
}

// lockSourcesIfStopped locks the log directories and sets t.offline, unless a running broker holds
// them.
func (t *creator) lockSourcesIfStopped() error {
	for i, d := range t.sources {
		err := d.AcquireLock()
		if errors.Is(err, env.ErrLocked) && i == 0 {
			return nil
		}
		if err != nil {
			return err
		}
		t.locks = append(t.locks, d)
	}
	t.offline = true
	return nil
}

// loadMetadata reads the metadata image. For a running broker, it repeats the offsets query until
// the response covers every partition in the image.
func (t *creator) loadMetadata(ctx context.Context) (err error) {
	if t.offline {
		if t.image, err = cluster.ReadMetadata(t.fsys, t.metadataDir, 0); err != nil {
			return err
		}
		return checkSingleBroker(t.image, moldau.BrokerID(t.manifest.NodeID))
	}
	if t.o.QueryBroker == nil {
		return fmt.Errorf("a broker is running on %s, but no connection to it is configured", t.metadataDir)
	}
	for range queryAttemptsMax {
		if t.live, err = t.o.QueryBroker(ctx); err != nil {
			return fmt.Errorf("query the broker running on %s: %w", t.metadataDir, err)
		}
		if t.live.ClusterID != t.manifest.ClusterID {
			return fmt.Errorf("the queried broker belongs to cluster %s, but %s belongs to cluster %s", t.live.ClusterID, t.metadataDir, t.manifest.ClusterID)
		}
		if t.image, err = cluster.ReadMetadata(t.fsys, t.metadataDir, t.live.MetadataEnd); err != nil {
			return err
		}
		if err := checkSingleBroker(t.image, moldau.BrokerID(t.manifest.NodeID)); err != nil {
			return err
		}
		if t.hasAllOffsets() {
			return nil
		}
	}
	return fmt.Errorf("the broker did not list every topic in %d attempts: the backup's principal lacks the DESCRIBE permission "+
		"on some topics, or topics are being created continuously", queryAttemptsMax)
}

// hasAllOffsets reports whether the broker returned offsets or an error for every partition in the
// image.
func (t *creator) hasAllOffsets() bool {
	for topic := range t.image.Topics() {
		for i := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			if _, failed := t.live.Failed[tp]; failed {
				continue
			}
			if _, ok := t.live.Ends[tp]; !ok {
				return false
			}
		}
	}
	return true
}

// locatePartitions finds the directory of each partition and reads the checkpoint files.
func (t *creator) locatePartitions() error {
	t.partitionDirs = make(map[moldau.TopicPartition]logdir.PartitionDir)
	t.starts, t.recoveryPoints = make(map[moldau.TopicPartition]moldau.Offset), make(map[moldau.TopicPartition]moldau.Offset)
	t.firstDirty = make(map[moldau.TopicPartition]moldau.Offset)
	for _, d := range t.sources {
		parts, err := d.Partitions()
		if err != nil {
			return err
		}
		for _, p := range parts {
			topic := t.image.Topic(p.Partition.Topic)
			if topic != nil && (p.TopicID == topic.ID || p.TopicID.IsZero() && t.partitionDirs[p.Partition].Dir == "") {
				t.partitionDirs[p.Partition] = p
			}
		}
		_ = mergeCheckpoint(t.firstDirty, d, logdir.FirstDirty) // only a hint, so an error must not fail the backup
		if err := errors.Join(mergeCheckpoint(t.starts, d, logdir.LogStarts), mergeCheckpoint(t.recoveryPoints, d, logdir.RecoveryPoints)); err != nil {
			return err
		}
	}
	return nil
}

// mergeCheckpoint raises each entry of offsets to its value in checkpoint c of d.
func mergeCheckpoint(offsets map[moldau.TopicPartition]moldau.Offset, d *logdir.Directory, c logdir.Checkpoint) error {
	saved, err := d.ReadCheckpoint(c)
	for tp, o := range saved {
		offsets[tp] = max(offsets[tp], o)
	}
	return err
}

// loadPreviousBackup finds the latest backup of the same broker, whose sealed segments can be
// reused.
func (t *creator) loadPreviousBackup() error {
	ids, err := List(t.fsys, t.o.Repo)
	if err != nil {
		return err
	}
	for _, id := range slices.Backward(ids) {
		m, err := ReadManifest(t.fsys, t.o.Repo, id)
		if err != nil || m.ClusterID != t.manifest.ClusterID || m.NodeID != t.manifest.NodeID {
			continue // unusable here; Verify reports corrupt backups
		}
		t.previousDir = filepath.Join(t.o.Repo, id)
		for _, p := range m.Partitions {
			for _, f := range p.Files {
				if f.Source != nil {
					t.reuse[p.TopicID+" "+f.Name] = f
				}
			}
		}
		return nil
	}
	return nil
}

// copyPartitions copies every partition in the image. A repository error aborts the backup, and any
// other error marks the partition as missing.
func (t *creator) copyPartitions(ctx context.Context) error {
	for topic := range t.image.Topics() {
		for i := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			p, err := t.copyPartition(ctx, tp, topic.ID)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			var repoErr *repoError
			if errors.As(err, &repoErr) {
				return err
			}
			if err != nil {
				if err := t.removeCopy(tp); err != nil {
					return err
				}
				t.manifest.Missing = append(t.manifest.Missing, Missing{tp.Topic, tp.Partition, topic.ID.String(), err.Error()})
			} else {
				t.manifest.Partitions = append(t.manifest.Partitions, p)
			}
			t.done++
			t.reportProgress()
		}
	}
	return t.dropDeletedTopics()
}

// removeCopy removes the files of a partition that the manifest will not list. finish syncs the
// backup's directory.
func (t *creator) removeCopy(tp moldau.TopicPartition) error {
	return t.fsys.RemoveAll(filepath.Join(t.dir, tp.String()))
}

func (t *creator) reportProgress() {
	if t.o.Progress != nil {
		t.o.Progress(t.done, t.image.PartitionCount(), t.copied)
	}
}

// dropDeletedTopics removes topics that were deleted during the backup, so that they are not
// reported as missing.
func (t *creator) dropDeletedTopics() error {
	if t.offline || len(t.manifest.Missing) == 0 {
		return nil
	}
	current, err := cluster.ReadMetadata(t.fsys, t.metadataDir, 0)
	if err != nil {
		return err
	}
	gone := make(map[string]bool)
	for topic := range t.image.Topics() {
		if current.TopicByID(topic.ID) == nil {
			gone[topic.ID.String()] = true
			t.image, _ = t.image.Apply(t.image.Offset(), t.image.Epoch(), []schema.Record{&schema.RemoveTopic{TopicID: topic.ID}})
		}
	}
	for _, p := range t.manifest.Partitions {
		if !gone[p.TopicID] {
			continue
		}
		if err := t.removeCopy(moldau.TopicPartition{Topic: p.Topic, Partition: p.Partition}); err != nil {
			return err
		}
	}
	t.manifest.Missing = slices.DeleteFunc(t.manifest.Missing, func(m Missing) bool { return gone[m.TopicID] })
	t.manifest.Partitions = slices.DeleteFunc(t.manifest.Partitions, func(p Partition) bool { return gone[p.TopicID] })
	return nil
}

// finish writes the metadata and the manifest, and renames the backup directory to its final name.
func (t *creator) finish() error {
	b := cluster.EncodeRecords(t.image.Records())
	if err := env.WriteFile(t.fsys, t.dir, recordsName, b); err != nil {
		return err
	}
	t.manifest.Metadata = File{Name: recordsName, Bytes: int64(len(b)), SHA256: sha256Hex(b)}
	t.manifest.MetadataEnd = t.image.Offset() + 1
	if err := t.manifest.write(t.fsys, t.dir); err != nil {
		return err
	}
	if err := t.fsys.Rename(t.dir, strings.TrimSuffix(t.dir, unfinishedName)); err != nil {
		return err
	}
	return t.fsys.SyncDir(t.o.Repo)
}

// offsetRange returns the offsets of tp to copy. For a stopped broker the end is unbounded, so all
// complete batches are copied.
func (t *creator) offsetRange(tp moldau.TopicPartition) (start, end moldau.Offset, err error) {
	if t.offline {
		return t.starts[tp], math.MaxInt64, nil
	}
	if reason, failed := t.live.Failed[tp]; failed {
		return 0, 0, errors.New(reason)
	}
	return t.live.Starts[tp], t.live.Ends[tp], nil
}
