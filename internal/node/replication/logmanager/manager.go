// Package logmanager manages a broker's log directories and the logs in them, like Kafka's
// LogManager.
//
// A [Manager] is used in this order:
//
//  1. [Open] locks the directories. Once the node knows its cluster, [Manager.Load] formats or
//     verifies them and reads their checkpoints. It opens no log,
//     because only the metadata can tell which logs should exist.
//  2. [Manager.Start] starts each directory's workers, flusher and journal, and the monitor that detects
//     failed and full disks.
//  3. Each metadata change is applied through an [Update]. The first one adds all partitions. The
//     workers open, create and delete logs, so an update does not wait for recovery.
//  4. [Manager.StartMaintenance] starts retention, the log cleaner, the scrubbers and the moves of
//     replicas between directories.
//  5. [Manager.Stop] closes the logs and writes the clean shutdown markers, and [Manager.Close]
//     unlocks the directories.
//
// A log that should exist but is missing takes its partition offline; it restarts empty only
// through [Update.ReplacePartition], when another broker has the records. A
// failed directory affects only its own partitions, unless it holds the metadata log or is the last
// one. After a machine crash the directories remember the crash until the transaction coordinators
// have acted on it; see [Manager.Integrity].
//
// Records that must leave a log but may be the last copy are set aside; see
// [Manager.SetAsideLogs]. So are deleted records that a person may want back (undelete.go).
// docs/internals/set-aside.md explains both.
//
// The package knows nothing about leaders. For followers, it writes the checkpoints that must
// precede a truncation.
package logmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Manager owns the log directories and the goroutines that open, maintain and remove logs in them.
//
// These invariants hold once Load has succeeded:
//
//   - Each path in log.dirs is in either dirs or unopened, and neither list changes any more. A
//     directory that fails later stays in dirs.
//   - dirs includes the directory of metadataLogDirPath, so it is never empty.
//   - No directory in dirs has a clean shutdown marker until Stop writes one, or until Close
//     restores it because Start was never called.
type Manager struct {
	// These fields are set by Open.
	env        env.Env
	logger     *slog.Logger
	config     *config.Broker
	fail       func(error)
	partitions *partition.Table // all partitions of the broker
	files      *filecache.Cache // shared by all logs
	pools      commitlog.Pools  // shared by all logs

	// These fields are complete after Load.
	identity    logdir.Identity
	dirs        []*logDir // the directories that were loaded
	unopened    []DirInfo // the directories that failed to open or to load, with the errors
	locked      []*logDir // dirs, and the directories that were locked but failed to load
	previousRun previousRun

	// These fields are set by Start. The first two hold the StartOptions.
	broker struct {
		controller Controller
		liveConfig func() *config.Broker
		requests   func() int64
		faulted    func(*partition.Partition)
	}
	atStart struct {
		image         *metadata.Image
		deletedTopics map[ident.TopicID]bool
	}
	// syncedTopics maintains each directory's list of the topics with flush.messages=1. Its mutex
	// also serializes the Updates.
	syncedTopics *syncedTopics
	tasks        *env.Tasks // the background tasks; Stop ends them before the workers
	workers      struct {
		running  sync.WaitGroup
		stopping atomic.Bool // queued logs are no longer opened
	}

	// These fields track the recovery at startup.
	firstUpdate    sync.Once
	recovery       recoveryTracker
	crashForgotten atomic.Bool // recovery from a machine crash has finished

	// checkpointMu guards the checkpoints of all directories, both in memory and on disk.
	checkpointMu       sync.Mutex
	checkpointRequests checkpointQueue // the followers that wait for a checkpoint before they truncate

	// These fields list the logs that are kept although they belong to no replica.
	damaged  damagedCopies // faulty logs, until their replacements are in sync
	setAside setAsideList  // records that are set aside for the operator
	undelete undeleteState

	// These fields belong to the background tasks.
	cleaner      *cleaner
	scrubbers    atomic.Pointer[[]*scrubber] // each rereads one directory to find corruption
	moves        *moveQueue
	retentionDue env.Signal // triggers retention ahead of schedule
	history      struct {
		mark atomic.Pointer[logdir.HistoryMark] // the newest metadata on which the logs may depend
		due  env.Signal                         // the directories' marks may be older
	}
	monitor struct {
		wake env.Signal // a directory has failed, or a write has found the disk full
		// noSpaceRetries holds the jobs that failed because the disk was full.
		noSpaceRetries struct {
			sync.Mutex
			jobs     []func()
			loggedAt time.Time
		}
	}
	failures taskFailures // the periodic tasks whose latest run has failed
}

// previousRun is what the log directories say about the last process that used them. If a directory
// could not be loaded, clean is false and epoch is -1.
type previousRun struct {
	identity *logdir.Identity  // nil if all directories are new
	clean    bool              // every directory had a clean shutdown marker
	epoch    ident.BrokerEpoch // its broker epoch, or -1 if the directories do not agree
	// takenMarkers holds the broker epochs of the clean shutdown markers that Load has removed. Start
	// clears it, because logs may be opened from then on.
	takenMarkers map[*logDir]ident.BrokerEpoch
}

// Options holds the arguments of Open.
type Options struct {
	Env        env.Env
	Logger     *slog.Logger
	Config     *config.Broker   // the static broker config
	Partitions *partition.Table // modified only through an Update
	// ProducerStateBytes limits the memory for the state of producers in all logs. 0 means no limit.
	ProducerStateBytes int64
	// Fail is called when a directory fails that the broker cannot run without.
	Fail func(error)
}

// Open locks the log directories. It tolerates one that cannot be opened if the broker can run
// without it. The caller must call Close.
func Open(opt Options) (*Manager, error) {
	lm := &Manager{
		env:          opt.Env,
		logger:       opt.Logger,
		config:       opt.Config,
		partitions:   opt.Partitions,
		fail:         opt.Fail,
		files:        filecache.New(maxOpenLogFiles(opt.Env.FilesMax())),
		retentionDue: env.NewSignal(),
		moves:        newMoveQueue(),
	}
	lm.previousRun.takenMarkers = make(map[*logDir]ident.BrokerEpoch)
	lm.pools.Producers.Max = int(opt.ProducerStateBytes / commitlog.ProducerBytes)
	lm.pools.Producers.Exceeded = env.NewSignal()
	lm.monitor.wake = env.NewSignal()
	lm.cleaner = newCleaner(lm)
	lm.checkpointRequests.wake = env.NewSignal()
	lm.history.due = env.NewSignal()
	if err := lm.openDirs(); err != nil {
		lm.Close()
		return nil, err
	}
	return lm, nil
}

// Controller records the state of the log directories in the cluster metadata. Its methods do not
// block; done receives the result.
type Controller interface {
	AssignDirectory(topic ident.TopicID, partition int32, dir ident.DirectoryID, done func(error))
	ReportOfflineDir(dir ident.DirectoryID)
	// Epoch returns the broker epoch of this run.
	Epoch() ident.BrokerEpoch
}

// StartOptions holds the dependencies that exist only once the broker is registered.
type StartOptions struct {
	Controller Controller
	Image      *metadata.Image // the metadata as of startup
	// DeletedTopics are known to have been deleted. The map need not be complete.
	DeletedTopics map[ident.TopicID]bool
	// LiveConfig returns the broker config with the current dynamic overrides applied.
	LiveConfig func() *config.Broker
	// Requests returns a counter that grows while requests are served. Compaction yields the CPU
	// while it does.
	Requests func() int64
	// Faulted receives the partitions that go offline or are found corrupt. It must not block or
	// use the partition, and may be nil.
	Faulted func(*partition.Partition)
	// Tier receives the partitions that have work for tiered storage, with the same
	// restrictions. It may be nil.
	Tier func(*partition.Partition)
}

// Start starts the goroutines that an Update needs. The caller must call Stop before Close.
func (lm *Manager) Start(opt StartOptions) {
	lm.broker.controller = opt.Controller
	lm.broker.liveConfig = opt.LiveConfig
	lm.broker.requests = opt.Requests
	lm.atStart.image = opt.Image
	lm.undelete.image.Store(opt.Image)
	lm.broker.faulted = opt.Faulted
	lm.atStart.deletedTopics = opt.DeletedTopics
	for _, d := range lm.dirs {
		d.handle.Faulted, d.handle.Tier = opt.Faulted, opt.Tier
		// Each directory has a mark, which names the newest metadata change on which its logs
		// depend. If the metadata contradicts it, the cluster has lost that change.
		d.history.lost = opt.Image.Lineage(d.history.markAtStart.Position) == metadata.Contradicts
	}
	lm.undelete.noteMissing(lm.env.ClusterClock().Now()) // a broker that is down keeps nothing
	clear(lm.previousRun.takenMarkers)                   // from now on, closeLogs writes the markers

	// A killed process loses no writes, and a power loss none of a synced topic. The next start may
	// then report this broker epoch to the controller, as after a clean shutdown (KIP-966).
	lm.recordEpoch(opt.Controller.Epoch())
	lm.syncedTopics = newSyncedTopics(lm, opt.Image)
	lm.startWorkers(int(lm.config.RecoveryThreadsPerDir))
	lm.tasks = env.NewTasks(context.Background(), lm.env)
	lm.tasks.Go("log directories", lm.monitorLogDirs)
	lm.tasks.Go("limit producers", lm.limitProducers)
	lm.tasks.Go("history marks", lm.saveMarks)
	lm.tasks.Go("truncate logs", lm.serveCheckpointRequests)
	for _, d := range lm.dirs {
		lm.tasks.Go("flusher", func(ctx context.Context) { d.flusher.Run(ctx.Done(), lm.CheckpointRecoveryPoints) })
		lm.tasks.Go("journal", func(ctx context.Context) { d.journalWriter.Run(ctx.Done()) })
		lm.tasks.Go("journal files", func(ctx context.Context) { lm.keepJournalOpen(ctx, d) })
	}
}

// StartMaintenance starts retention, scrubbing, compaction and replica moves. It must follow the
// first Update, because these tasks resume work on the partitions that it adds.
func (lm *Manager) StartMaintenance() {
	lm.tasks.Go("retention", func(ctx context.Context) { lm.runRetentionLoop(ctx, lm.config.RetentionCheckInterval) })
	lm.tasks.Every("expire deleted records", setAsideCheckInterval, lm.expireSetAsideForUndelete)
	lm.startScrubbers()
	if lm.config.Cleaner.Enabled {
		lm.tasks.Go("cleaner", lm.cleaner.run)
	}
	lm.tasks.Go("move replicas", lm.runMoveLoop)
}

// Stop ends the background tasks and closes the logs. epoch is stored in the clean shutdown
// markers. It returns what has failed meanwhile; a directory that was offline before is no error.
func (lm *Manager) Stop(epoch ident.BrokerEpoch) error {
	online := slices.DeleteFunc(slices.Clone(lm.dirs), func(d *logDir) bool { return d.handle.Failure() != nil })
	lm.tasks.Stop()
	failures := lm.closeLogs(epoch)
	var errs []error
	for _, d := range online {
		if err := cmp.Or(d.handle.Failure(), failures[d.handle]); err != nil {
			errs = append(errs, fmt.Errorf("log directory %s was not closed cleanly: %w", d.path, err))
		}
	}
	return errors.Join(errs...)
}

// closeLogs closes all logs and writes the checkpoints. It then writes a clean shutdown marker in
// each directory whose logs all closed without error. It returns an error of each directory in which
// one of these steps failed.
func (lm *Manager) closeLogs(epoch ident.BrokerEpoch) map[*partition.Directory]error {
	lm.stopWorkers()
	lm.saveAllMarks()
	failures := lm.checkpoint(highWatermarks)
	var mu sync.Mutex
	dirty := make(map[*partition.Directory]bool)
	all := lm.partitions.All()
	lm.forEachParallel(len(all), func(i int) {
		p := all[i]
		err := p.WithLog(func(log *commitlog.Log) error { return log.Close() })
		if err == nil {
			return
		}
		// These were reported before. A log that was never opened counts as offline.
		known := errors.Is(err, partition.ErrOffline) || errors.Is(err, commitlog.ErrCorrupt)
		if !known {
			lm.logger.Error("failed to close log; it will be recovered at the next startup",
				"partition", p.Name.String(), "error", err)
		}
		mu.Lock()
		defer mu.Unlock()
		dirty[p.LogDir()] = true
		if !known {
			failures[p.LogDir()] = fmt.Errorf("close partition %v: %w", p.Name, err)
		}
	})
	maps.Copy(failures, lm.checkpoint(recoveryPoints))
	maps.Copy(failures, lm.checkpoint(logStarts))
	if !lm.LostPower() || lm.CrashForgotten() { // otherwise the next start has only that, as after the power loss
		lm.recordEpoch(-1) // only the clean shutdown markers vouch for this run now
	}
	for _, d := range lm.dirs {
		// A clean marker would hide a machine crash from the next start, although the transactional
		// producers that may have lost records in it are not fenced yet.
		isRecovering := d.lostPower() && !lm.CrashForgotten()
		if d.handle.Failure() != nil || (dirty[d.handle] && !d.journalWriter.Journal.IsFlushed()) {
			continue
		}
		if err := logdir.DiscardJournal(d.fs, d.path); err != nil { // all its logs are flushed
			failures[d.handle] = fmt.Errorf("discard the journal: %w", err)
			continue
		}
		if isRecovering || dirty[d.handle] {
			continue
		}
		if err := d.WriteCleanMarker(epoch); err != nil {
			failures[d.handle] = fmt.Errorf("write the clean shutdown marker: %w", err)
		}
	}
	return failures
}

// Close unlocks the log directories. If Start was never called, for example because a port was in
// use, it restores the clean shutdown markers: the logs are unchanged and need no recovery.
func (lm *Manager) Close() {
	for _, d := range lm.locked {
		if epoch, taken := lm.previousRun.takenMarkers[d]; taken {
			if err := d.WriteCleanMarker(epoch); err != nil {
				lm.logger.Error("failed to write clean shutdown marker", "directory", d.path, "error", err)
			}
		}
		d.release()
	}
}

// ClusterID returns the ID of the cluster that the log directories belong to.
func (lm *Manager) ClusterID() string { return lm.identity.ClusterID }

// Unclean reports whether an earlier run used the log directories and did not close all of them
// cleanly.
func (lm *Manager) Unclean() bool { return lm.previousRun.identity != nil && !lm.previousRun.clean }

// FileStats returns the statistics of the cache of open log files.
func (lm *Manager) FileStats() filecache.Stats { return lm.files.Stats() }
