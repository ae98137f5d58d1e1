// Package backup takes the data of a broker into a repository, checks what is there, and makes a log directory of it again.
//
// It reads the directories beside the broker, which does not wait for the copy: sealed segments do not change, and of the active
// one all below the high watermark stays as it is. How far each partition reaches the broker is asked once, by the
// protocol that every client speaks; see Live. docs/adr/0008-backup-beside-the-broker.md tells why.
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
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// BrokerOffsets is what a running broker says of itself: first the offsets, then how far its metadata is, so that the metadata of a
// backup is not older than its partitions.
type BrokerOffsets struct {
	ClusterID string
	Starts    map[moldau.TopicPartition]moldau.Offset
	Ends      map[moldau.TopicPartition]moldau.Offset // high watermarks
	Failed    map[moldau.TopicPartition]string        // partitions that have no answer, with why
	// MetadataEnd is behind the last committed entry of the metadata log.
	MetadataEnd moldau.Offset
}

// Options say what is to be backed up, and where to.
type Options struct {
	Env env.Env
	// Repo is the repository; it is made where it is absent.
	Repo string
	// From are the log directories of the broker, that of the metadata among them.
	From []string
	// QueryBroker asks the running broker.
	QueryBroker func(context.Context) (BrokerOffsets, error)
	// BytesPerSecond bounds what is copied; 0: no bound.
	BytesPerSecond int64
	// Progress is told how many partitions of how many are done, and the bytes that were copied.
	Progress func(done, total int, bytes int64)
}

// CreateResult is what Create has done.
type CreateResult struct {
	*Manifest
	Copied int64 // bytes
	Shared int64 // bytes that the backup before has too, as names of the same files
}

// queryAttemptsMax bounds how often the broker is asked: a topic that is made between its two answers asks for another pair.
const queryAttemptsMax = 10

// Create takes a backup. It is complete once Create returns without an error, which tells of partitions that could not be
// taken in Missing, and of damaged ones in Damaged; until then, and where it is cut short, it bears a name that says so.
//
// Each partition is taken up to the high watermark that the broker told: all that was acknowledged before is in it, and what
// it holds was there together at that moment. Where From are the directories of a broker that has stopped, all is taken.
func Create(ctx context.Context, o Options) (CreateResult, error) {
	for _, dir := range o.From {
		if env.Within(o.Repo, dir) || env.Within(dir, o.Repo) {
			return CreateResult{}, fmt.Errorf("the repository %s and the log directory %s lie in each other: name a directory elsewhere, best on another disk", o.Repo, dir)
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

// creator is a backup under way.
type creator struct {
	o             Options
	fsys          env.FS
	locks         []interface{ Close() error }
	sources       []*commitlog.Directory
	metadataDir   string // the log directory with the metadata
	live          BrokerOffsets
	offline       bool // no broker runs on the sources; they are locked
	image         *metadata.Image
	partitionDirs map[moldau.TopicPartition]commitlog.PartitionDir
	preopened     map[moldau.TopicPartition]segmentSet // segments that were opened before the turn of their log
	manifest      Manifest
	dir           string          // of the backup, while it is made
	previousDir   string          // of the backup before
	reuse         map[string]File // the files of the backup before that may be shared, by topic id and name

	starts, recoveryPoints, firstDirty map[moldau.TopicPartition]moldau.Offset // as checkpointed

	started           time.Time
	copied, shared    int64
	done, reportedMiB int // partitions, and MiB copied when the progress was told
}

// release gives the files and locks back. A lock that cannot be given back goes with the process.
func (t *creator) release() {
	for _, h := range t.preopened {
		h.release()
	}
	for _, l := range slices.Backward(t.locks) {
		_ = l.Close()
	}
}

// begin locks the repository, clears away what an earlier try has left, and makes the directory of the new backup.
func (t *creator) begin() error {
	if err := t.fsys.MkdirAll(t.o.Repo); err != nil {
		return err
	}
	lock, err := t.fsys.Lock(filepath.Join(t.o.Repo, lockName))
	if errors.Is(err, env.ErrLocked) {
		return fmt.Errorf("another backup is being taken into %s: %w", t.o.Repo, err)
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

// createBackupDir gives the backup its id, the time, later than that of every other.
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

// nextID is an id that is sorted behind id: 20261127T110000Z, 20261127T110000Z-002, -003.
func nextID(id string) string {
	stem, n, found := strings.Cut(id, "-")
	count := 2
	if found {
		_, _ = fmt.Sscanf(n, "%d", &count) // another form counts from 2 on
		count++
	}
	return fmt.Sprintf("%s-%03d", stem, count)
}

// inspectSources opens the sources, asks the broker, and reads the metadata and the backup before.
func (t *creator) inspectSources(ctx context.Context) error {
	for _, path := range t.o.From {
		d, err := commitlog.Inspect(t.fsys, path)
		if err != nil && broker.HasMetadata(t.fsys, path) { // metadata.log.dir, where it is none of log.dirs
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
			return fmt.Errorf("%s: %w", path, commitlog.ErrApache)
		case id.ClusterID != t.manifest.ClusterID || int32(id.NodeID) != t.manifest.NodeID:
			return fmt.Errorf("%s is of node %d of cluster %s, and %s is not: a backup takes the directories of one broker",
				t.o.From[0], t.manifest.NodeID, t.manifest.ClusterID, path)
		}
		t.sources = append(t.sources, d)
		if broker.HasMetadata(t.fsys, path) {
			t.metadataDir = path
		}
	}
	if t.metadataDir == "" || len(t.sources) == 0 {
		return fmt.Errorf("none of %s holds the metadata log: name the directory of metadata.log.dir too", strings.Join(t.o.From, ", "))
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

// lockSourcesIfStopped locks the sources where no broker does.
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

// loadMetadata asks the broker and reads the metadata until the two know the same partitions.
func (t *creator) loadMetadata(ctx context.Context) (err error) {
	if t.offline {
		t.image, err = broker.ReadMetadata(t.fsys, t.metadataDir, 0)
		return err
	}
	if t.o.QueryBroker == nil {
		return fmt.Errorf("a broker runs on %s, and nobody can ask it", t.metadataDir)
	}
	for range queryAttemptsMax {
		if t.live, err = t.o.QueryBroker(ctx); err != nil {
			return fmt.Errorf("ask the broker that runs on %s: %w", t.metadataDir, err)
		}
		if t.live.ClusterID != t.manifest.ClusterID {
			return fmt.Errorf("the broker that was asked is of cluster %s, and %s is of %s", t.live.ClusterID, t.metadataDir, t.manifest.ClusterID)
		}
		if t.image, err = broker.ReadMetadata(t.fsys, t.metadataDir, t.live.MetadataEnd); err != nil {
			return err
		}
		if t.hasAllOffsets() {
			return nil
		}
	}
	return fmt.Errorf("topics were made each time that the broker was asked, %d times", queryAttemptsMax)
}

// hasAllOffsets reports whether the broker told of every partition of the image.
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

// locatePartitions notes where the logs are, and what the checkpoints say of them.
func (t *creator) locatePartitions() error {
	t.partitionDirs = make(map[moldau.TopicPartition]commitlog.PartitionDir)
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
		_ = mergeCheckpoint(t.firstDirty, d, commitlog.FirstDirty) // a hint, for whose lack no backup is to fail
		if err := errors.Join(mergeCheckpoint(t.starts, d, commitlog.LogStarts), mergeCheckpoint(t.recoveryPoints, d, commitlog.RecoveryPoints)); err != nil {
			return err
		}
	}
	return nil
}

// mergeCheckpoint raises offsets to those of a checkpoint of d.
func mergeCheckpoint(offsets map[moldau.TopicPartition]moldau.Offset, d *commitlog.Directory, c commitlog.Checkpoint) error {
	saved, err := d.ReadCheckpoint(c)
	for tp, o := range saved {
		offsets[tp] = max(offsets[tp], o)
	}
	return err
}

// loadPreviousBackup finds the newest backup of the same broker, whose sealed segments need not be copied again.
func (t *creator) loadPreviousBackup() error {
	ids, err := List(t.fsys, t.o.Repo)
	if err != nil {
		return err
	}
	for _, id := range slices.Backward(ids) {
		m, err := ReadManifest(t.fsys, t.o.Repo, id)
		if err != nil || m.ClusterID != t.manifest.ClusterID || m.NodeID != t.manifest.NodeID {
			continue // verify tells of a damaged one; here it is only of no use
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

// copyPartitions takes every partition of the image.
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

func (t *creator) reportProgress() {
	if t.o.Progress != nil {
		t.o.Progress(t.done, t.image.PartitionCount(), t.copied)
	}
}

// dropDeletedTopics drops the topics that were deleted while their partitions were copied: they are none that is missing.
func (t *creator) dropDeletedTopics() error {
	if t.offline || len(t.manifest.Missing) == 0 {
		return nil
	}
	current, err := broker.ReadMetadata(t.fsys, t.metadataDir, 0)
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
	t.manifest.Missing = slices.DeleteFunc(t.manifest.Missing, func(m Missing) bool { return gone[m.TopicID] })
	t.manifest.Partitions = slices.DeleteFunc(t.manifest.Partitions, func(p Partition) bool { return gone[p.TopicID] })
	return nil
}

// finish writes the metadata and the manifest, and gives the backup its name.
func (t *creator) finish() error {
	b := broker.EncodeRecords(t.image.Records())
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

// offsetRange are the offsets between which a partition is taken. Of a broker that has stopped all is taken that is whole.
func (t *creator) offsetRange(tp moldau.TopicPartition) (start, end moldau.Offset, err error) {
	if t.offline {
		return t.starts[tp], math.MaxInt64, nil
	}
	if reason, failed := t.live.Failed[tp]; failed {
		return 0, 0, errors.New(reason)
	}
	return t.live.Starts[tp], t.live.Ends[tp], nil
}
