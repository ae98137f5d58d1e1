package logmanager

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// logDir is one log directory and its workers. All jobs for one topic name and partition go to the
// same worker, so the log of a recreated topic is opened only after the old log was removed.
type logDir struct {
	*logdir.Directory
	path   string
	shared *partition.Directory // the state shared with the directory's partitions
	fs     env.FS               // used for all I/O; an I/O failure takes the directory offline
	id     ident.DirectoryID
	// clean is true if the directory had a clean shutdown marker at startup.
	clean bool
	// formatted is true if an earlier run has used the directory.
	formatted bool
	// lastShutdown is how the previous run ended, if it was unclean. pendingLoads counts the logs
	// that are still loading, plus one until the first Update has determined which logs
	// exist. loaded is set when the count reaches zero.
	lastShutdown commitlog.ShutdownKind
	pendingLoads atomic.Int64
	loaded       atomic.Bool
	opened       chan struct{} // closed when loaded is set
	// syncedAtStart is the list of topics with flush.messages=1 found at startup (see
	// syncedTopics), or nil if the directory had no list.
	syncedAtStart map[ident.TopicID]bool
	// The content of the checkpoint files is mirrored in Partition.Checkpointed, or in unclaimed
	// for partitions that are not registered yet. stale has one bit per checkpointKind whose file
	// may have an obsolete entry for the name, such as that of a deleted partition. These fields
	// are guarded by Manager.checkpointMu.
	unclaimed        map[moldau.TopicPartition]partition.CheckpointedOffsets
	stale            map[moldau.TopicPartition]uint8
	checkpointFailed [partition.NumCheckpoints]bool // the last write failed, and that was logged
	// found holds the partition directories found at startup that no partition in the metadata has
	// claimed yet. listed holds the partitions that the manifest lists.
	found  map[moldau.TopicPartition]logdir.PartitionDir
	listed map[moldau.TopicPartition]ident.TopicID
	// moves lists the partitions that moved from this directory to another, and is guarded by
	// manifestMu. undecided holds the moves whose outcome startup could not determine. futures
	// holds the unfinished future logs that the previous run left here.
	moves          []logdir.Move
	undecided      map[moldau.TopicPartition]logdir.Move
	futures        []logdir.PartitionDir
	partitionCount int // number of assigned partitions, for balancing new ones
	// markAtStart is the history mark of the previous run. unjudged counts the unassigned logs that
	// it is still needed for, plus one until the first Update has found them.
	markAtStart logdir.HistoryMark
	unjudged    atomic.Int64
	markMu      sync.Mutex
	savedMark   logdir.HistoryMark // guarded by markMu
	// lostHistory is true if the cluster lacks the metadata at markAtStart. Start sets it.
	lostHistory bool
	// manifestMu serializes the workers' changes to the manifest.
	manifestMu sync.Mutex

	volume  env.Volume // nil if the OS cannot sync a whole file system
	flusher *partition.Flusher
	workers []*worker
	// Only the directory monitor accesses these fields.
	failureHandled     bool
	lastEarlyRetention time.Time
}

// lostPower reports whether the previous run may have ended in a power loss or an operating system
// crash.
func (d *logDir) lostPower() bool {
	return d.formatted && !d.clean && d.lastShutdown != commitlog.ShutdownKilled
}

// openDir opens and locks a log directory. Its content is loaded later, after the clean shutdown
// marker has been removed, so that a crash during loading does not look like a clean shutdown
// (KAFKA-10471).
func (lm *Manager) openDir(path string) (*logDir, error) {
	d := &logDir{path: path, shared: partition.NewDirectory(path), stale: make(map[moldau.TopicPartition]uint8)}
	d.opened = make(chan struct{})
	d.undecided = make(map[moldau.TopicPartition]logdir.Move)
	d.shared.Create = func(p *partition.Partition) { d.workerOf(p.Name).add(task{create: p}) }
	d.shared.Checkpoint = lm.checkpointRequests.add
	d.fs = lm.files.Wrap(env.Watch(lm.env.FS, func(err error) { // shared by all logs in the directory
		d.shared.Fail(err)
		lm.wakeMonitor()
	}, func(error) { lm.wakeMonitor() }))
	var err error
	if d.Directory, err = logdir.Open(d.fs, path); err != nil {
		return nil, err
	}
	_, d.formatted = d.Identity()
	d.pendingLoads.Store(1) // released after the first Update
	d.volume, err = d.fs.OpenVolume(path)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		d.release()
		return nil, err
	}
	d.flusher = partition.NewFlusher(lm.env, lm.logger, d.volume)
	return d, nil
}

// release closes the directory and releases its lock. Errors are ignored, because process exit
// releases the lock too.
func (d *logDir) release() {
	if d.volume != nil {
		_ = d.volume.Close() // nothing was written through it
	}
	_ = d.Close()
}

// load reads the checkpoints, the move list, the synced topics and the partition directories.
func (d *logDir) load() (err error) {
	if err := d.loadCheckpoints(); err != nil {
		return err
	}
	if err := d.PurgeDeleted(); err != nil {
		return err
	}
	if d.futures, err = d.FutureLogs(); err != nil {
		return err
	}
	if d.moves, err = d.ReadMoves(); err != nil {
		return err
	}
	if d.syncedAtStart, err = d.ReadSyncedTopics(); err != nil {
		return err
	}
	d.markAtStart = d.ReadHistoryMark()
	d.savedMark = d.markAtStart
	d.unjudged.Store(1)
	parts, err := d.Partitions()
	if err != nil {
		return err
	}
	d.listed = d.ManifestPartitions()
	d.found = make(map[moldau.TopicPartition]logdir.PartitionDir, len(parts))
	for _, p := range parts {
		d.found[p.Partition] = p
	}
	return nil
}

// dirOf returns the logDir that owns the given partition.Directory, or nil if there is none.
func (lm *Manager) dirOf(home *partition.Directory) *logDir {
	for _, d := range lm.dirs {
		if d.shared == home {
			return d
		}
	}
	return nil
}

// DirInfo describes one of the broker's log directories.
type DirInfo struct {
	ID          ident.DirectoryID // zero if the directory could not be opened
	Path        string
	Total, Free int64 // bytes of the volume; -1 if unknown
	Failure     error // why it is offline, or nil
	Space       partition.Space
	Flusher     *partition.Flusher // nil if the directory could not be opened
	Futures     []FutureReplica    // replicas being moved into this directory
}

// FutureReplica is a copy of a replica that is being moved to a log directory.
type FutureReplica struct {
	Partition moldau.TopicPartition
	Size, Lag int64 // bytes copied; records left to copy
}

// DescribeDirs returns the state of all log directories, including those that failed to open.
func (lm *Manager) DescribeDirs() []DirInfo {
	all := make([]DirInfo, len(lm.dirs))
	for i, d := range lm.dirs {
		all[i] = DirInfo{
			ID:      d.id,
			Path:    d.path,
			Total:   -1,
			Free:    -1,
			Failure: d.shared.Failure(),
			Space:   d.shared.Space(),
			Flusher: d.flusher,
			Futures: lm.moves.futureReplicas(d),
		}
		if total, free, err := d.fs.Space(d.path); err == nil {
			all[i].Total, all[i].Free = total, free
		}
	}
	return append(all, lm.unopened...)
}

// DirectoryIDsOf returns the IDs of the given entries of log.dirs, except those that were not opened.
func (lm *Manager) DirectoryIDsOf(paths []string) (ids []ident.DirectoryID) {
	for _, d := range lm.dirs {
		if slices.Contains(paths, d.path) {
			ids = append(ids, d.id)
		}
	}
	return ids
}

// DirectoryIDs returns the IDs of the log directories that were opened.
func (lm *Manager) DirectoryIDs() []ident.DirectoryID {
	ids := make([]ident.DirectoryID, len(lm.dirs))
	for i, d := range lm.dirs {
		ids[i] = d.id
	}
	return ids
}
