// Package backup copies the data of a cluster into a repository, verifies backups, and restores them
// to the log directories of a new cluster.
//
// A backup copies segment files from a source. A running cluster, of one broker or many, serves them
// over the network, up to end offsets that split no transaction; see takeSnapshot. The directories
// of a stopped single broker are read directly.
//
// Backups are incremental: a sealed segment that the previous backup already holds is hard-linked
// instead of copied. The manifest, which lists every file with its SHA-256, is written last.
//
// A restore creates one node at a time; see Layout. See docs/adr/0008-online-backup.md and
// docs/adr/0039-cluster-backup.md for the rationale.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Options configures Create.
type Options struct {
	Env env.Env
	// Repo is the repository directory. It is created if it does not exist.
	Repo string
	// From lists the log directories of a stopped broker, including the metadata log directory. If it
	// is empty, or if that broker is running, the backup uses Transport.
	From []string
	// Transport reaches the running cluster.
	Transport Transport
	// Wait limits how long the backup waits for every partition to have a working leader.
	Wait time.Duration
	// BytesPerSecond limits the copy rate. Zero means no limit.
	BytesPerSecond int64
	// Progress, if not nil, receives the number of finished and total partitions and the bytes
	// copied.
	Progress func(done, total int, bytes int64)
	// OnRestart, if not nil, receives the reason why the backup starts again with a new snapshot.
	OnRestart func(cause error)
}

// CreateResult describes a completed backup.
type CreateResult struct {
	*Manifest
	Copied int64 // bytes
	Shared int64 // bytes hard-linked from the previous backup
}

// attemptsMax limits how often a backup starts. It starts again if it loses a broker or a log that it
// has yet to copy.
const attemptsMax = 3

// Create creates a backup in o.Repo. The backup directory has the suffix ".unfinished" until Create
// succeeds, and is removed if it fails. Problems with individual partitions are not errors: they are
// reported by Manifest.Missing and Manifest.CorruptPartitions.
//
// Each partition is copied up to the end offset that its leader reported, so the backup contains
// every record acknowledged before it started. The logs of a stopped broker are copied in full.
func Create(ctx context.Context, o Options) (CreateResult, error) {
	if err := checkRepoLocation(o); err != nil {
		return CreateResult{}, err
	}
	if err := o.Env.FS.MkdirAll(o.Repo); err != nil {
		return CreateResult{}, err
	}
	lock, err := o.Env.FS.Lock(filepath.Join(o.Repo, lockName))
	if errors.Is(err, env.ErrLocked) {
		err = fmt.Errorf("another backup is in progress in %s: %w", o.Repo, err)
	}
	if err != nil {
		return CreateResult{}, err
	}
	defer lock.Close() // process exit releases the lock too
	for attempt := 1; ; attempt++ {
		src, err := openSource(ctx, o, attempt > 1)
		if err != nil {
			return CreateResult{}, err
		}
		t := &creator{o: o, fsys: o.Env.FS, src: src, snapshot: *src.snapshot(), reuse: make(map[string]File)}
		err = t.create(ctx)
		src.close()
		if err == nil {
			return CreateResult{&t.manifest, t.copied, t.shared}, nil
		}
		_ = t.deleteUnfinishedBackups() // the disk may be full; the next backup tries again
		switch {
		case !isInterrupted(err) || ctx.Err() != nil:
			return CreateResult{}, err
		case attempt == attemptsMax:
			return CreateResult{}, fmt.Errorf("the backup was interrupted %d times: %w; run it again when the cluster is stable", attempt, err)
		case o.OnRestart != nil:
			o.OnRestart(err)
		}
	}
}

// checkRepoLocation rejects a repository that overlaps a log directory.
func checkRepoLocation(o Options) error {
	dirs := slices.Clone(o.From)
	for dir := filepath.Clean(o.Repo); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := logdir.Inspect(o.Env.FS, dir); err == nil {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		if env.Within(o.Repo, dir) || env.Within(dir, o.Repo) {
			return fmt.Errorf("repository %s and log directory %s overlap; choose a separate directory, preferably on another disk", o.Repo, dir)
		}
	}
	return nil
}

// openSource opens the stopped broker in o.From, or else the running cluster. See openRunning for
// reached.
func openSource(ctx context.Context, o Options, reached bool) (source, error) {
	if len(o.From) == 0 {
		return openRunning(ctx, o, reached)
	}
	dirs, err := inspectDirs(o.Env.FS, o.From)
	if err != nil {
		return nil, err
	}
	if stopped, err := openStopped(dirs); !errors.Is(err, errRunning) {
		return stopped, err
	}
	if o.Transport == nil {
		return nil, fmt.Errorf("a broker is running on %s, but no connection to it is configured", dirs.metadataDir)
	}
	running, err := openRunning(ctx, o, reached)
	if err != nil {
		return nil, fmt.Errorf("query the broker running on %s: %w", dirs.metadataDir, err)
	}
	if got, want := running.state.clusterID, dirs.identity.ClusterID; got != want {
		running.close()
		return nil, fmt.Errorf("the queried broker belongs to cluster %s, but %s belongs to cluster %s", got, dirs.metadataDir, want)
	}
	return running, nil
}

// creator holds the state of one attempt to create a backup.
type creator struct {
	o           Options
	fsys        env.FS // of the repository
	src         source
	snapshot    snapshot
	manifest    Manifest
	dir         string          // the unfinished backup's directory
	previousDir string          // the previous backup's directory
	reuse       map[string]File // the previous backup's sealed segments, by topic ID and name

	started           time.Time
	copied, shared    int64
	done, reportedMiB int // partitions finished; MiB copied at the last progress report
}

func (t *creator) create(ctx context.Context) error {
	if err := t.deleteUnfinishedBackups(); err != nil {
		return err
	}
	if err := t.createBackupDir(); err != nil {
		return err
	}
	if err := t.loadPreviousBackup(); err != nil {
		return err
	}
	if err := t.copyPartitions(ctx); err != nil {
		return err
	}
	return t.finish()
}

func (t *creator) deleteUnfinishedBackups() error {
	entries, err := t.fsys.ReadDir(t.o.Repo)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinishedName) {
			err = errors.Join(err, t.fsys.RemoveAll(filepath.Join(t.o.Repo, e.Name())))
		}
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
	id := now.Format(idLayout)
	if n := len(ids); n > 0 && isAssignedID(ids[n-1]) && ids[n-1] >= id {
		id = nextID(ids[n-1])
	}
	t.manifest = Manifest{
		Magic: manifestMagic, Version: manifestVersion, ID: id, CreatedMs: now.UnixMilli(), Partitions: []Partition{}, Missing: []Missing{},
		ClusterID: t.snapshot.clusterID, NodeID: t.snapshot.brokers[0], Brokers: t.snapshot.brokers, MetadataEnd: t.snapshot.image.Offset() + 1,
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

// loadPreviousBackup finds the latest backup of the same cluster, whose sealed segments can be
// reused.
func (t *creator) loadPreviousBackup() error {
	ids, err := List(t.fsys, t.o.Repo)
	if err != nil {
		return err
	}
	for _, id := range slices.Backward(ids) {
		m, err := ReadManifest(t.fsys, t.o.Repo, id)
		if err != nil || m.ClusterID != t.manifest.ClusterID {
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

// copyPartitions copies every partition in the snapshot. The compacted ones come first, because
// their compaction is suspended until they are copied.
func (t *creator) copyPartitions(ctx context.Context) error {
	for _, compacted := range []bool{true, false} {
		for _, l := range t.snapshot.logs {
			if l.Compacted != compacted {
				continue
			}
			if err := t.addPartition(ctx, l); err != nil {
				return err
			}
			t.done++
			t.reportProgress()
		}
	}
	slices.SortFunc(t.manifest.Partitions, func(a, b Partition) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	if len(t.manifest.Missing) == 0 {
		return nil
	}
	return t.dropDeletedTopics(ctx)
}

// addPartition copies a partition or lists it as missing. It returns an error if the backup cannot
// continue.
func (t *creator) addPartition(ctx context.Context, l sourceLog) error {
	if t.snapshot.image.TopicByID(l.ID.Topic) == nil {
		return nil // see dropDeletedTopics
	}
	p, err := t.copyPartition(ctx, l)
	var fatal *fatalError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &fatal):
		return err
	case isInterrupted(err):
		if t.dropDeletedTopics(ctx) != nil || t.snapshot.image.TopicByID(l.ID.Topic) != nil {
			return fmt.Errorf("copy partition %v: %w", l.name, err)
		}
		return nil
	}
	t.src.release(ctx, l, p.Corruption)
	if err != nil {
		t.manifest.Missing = append(t.manifest.Missing, Missing{l.name.Topic, l.name.Partition, l.ID.Topic.String(), err.Error()})
		return t.removeCopy(l.name)
	}
	t.manifest.Partitions = append(t.manifest.Partitions, p)
	return nil
}

// removeCopy removes the files of a partition that the manifest will not list. finish syncs the
// backup's directory.
func (t *creator) removeCopy(tp moldau.TopicPartition) error {
	return t.fsys.RemoveAll(filepath.Join(t.dir, tp.String()))
}

func (t *creator) reportProgress() {
	if t.o.Progress != nil {
		t.o.Progress(t.done, len(t.snapshot.logs), t.copied)
	}
}

// dropDeletedTopics removes the topics that were deleted since the snapshot from the backup, so that
// they are not reported as missing. It keeps those that it has copied completely.
func (t *creator) dropDeletedTopics(ctx context.Context) error {
	current, err := t.src.currentMetadata(ctx)
	if err != nil {
		return err
	}
	gone, copied := make(map[string]bool), make(map[string]int)
	for _, p := range t.manifest.Partitions {
		copied[p.TopicID]++
	}
	for topic := range t.snapshot.image.Topics() {
		if current.TopicByID(topic.ID) != nil || copied[topic.ID.String()] == len(topic.Partitions) {
			continue
		}
		for i := range int32(len(topic.Partitions)) {
			if err := t.removeCopy(moldau.TopicPartition{Topic: topic.Name, Partition: i}); err != nil {
				return err
			}
		}
		im := t.snapshot.image
		t.snapshot.image, _ = im.Apply(im.Offset(), im.Epoch(), []schema.Record{&schema.RemoveTopic{TopicID: topic.ID}})
		gone[topic.ID.String()] = true
	}
	t.manifest.Missing = slices.DeleteFunc(t.manifest.Missing, func(m Missing) bool { return gone[m.TopicID] })
	t.manifest.Partitions = slices.DeleteFunc(t.manifest.Partitions, func(p Partition) bool { return gone[p.TopicID] })
	return nil
}

// finish writes the metadata and the manifest, and renames the backup directory to its final name.
func (t *creator) finish() error {
	b := cluster.EncodeRecords(t.snapshot.image.Records())
	if err := env.WriteFile(t.fsys, t.dir, recordsName, b); err != nil {
		return err
	}
	t.manifest.Metadata = File{Name: recordsName, Bytes: int64(len(b)), SHA256: sha256Hex(b)}
	if err := t.manifest.write(t.fsys, t.dir); err != nil {
		return err
	}
	if err := t.fsys.Rename(t.dir, strings.TrimSuffix(t.dir, unfinishedName)); err != nil {
		return err
	}
	return t.fsys.SyncDir(t.o.Repo)
}
