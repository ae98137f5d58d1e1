package logmanager

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// openDirs locks the log directories and reads their identity.
func (lm *Manager) openDirs() error {
	lm.previousRun.clean = true
	for _, path := range lm.config.LogDirs {
		d, err := lm.openDir(path)
		if err == nil {
			lm.locked = append(lm.locked, d)
		} else if err := lm.markDirOffline(path, err); err != nil {
			return err
		}
	}
	return lm.readIdentity()
}

// Load formats the new log directories with id and verifies the identity of the others. It then reads
// their clean shutdown markers and checkpoints. If id has a directory ID, a new directory that holds
// the metadata log gets it.
func (lm *Manager) Load(id logdir.Identity) error {
	lm.identity = id
	for _, d := range lm.locked {
		err := lm.loadDir(d)
		if err == nil {
			lm.dirs = append(lm.dirs, d)
		} else if err := lm.markDirOffline(d.path, err); err != nil {
			return err
		}
	}
	if dir := lm.config.MetadataLogDir; !slices.Contains(lm.config.LogDirs, dir) {
		// Old metadata logs may have been set aside there.
		if err := lm.loadSetAsideLogs(lm.env.FS, dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	lm.previousRun.epoch = lm.findPreviousEpoch()
	// The clean shutdown markers are gone now. If this process is killed before it registers, the
	// next one learns the epoch from each directory's broker epoch file (KIP-966). After an unclean stop,
	// the files have it already.
	if lm.previousRun.clean || lm.previousRun.epoch < 0 {
		lm.recordEpoch(lm.previousRun.epoch)
	}

	lm.disposeFutureLogs() // the unfinished copies of moves between directories
	return lm.recoverMoves()
}

// markDirOffline records that a log directory cannot be opened, so that the broker starts without
// it. It returns the error instead if the directory holds the metadata log or is the last
// one left. It also does so if the directory is locked or belongs to another broker, because the
// operator must notice that mistake immediately.
func (lm *Manager) markDirOffline(path string, cause error) error {
	isLast := len(lm.unopened) == len(lm.config.LogDirs)-1
	isMistake := errors.Is(cause, env.ErrLocked) || errors.Is(cause, logdir.ErrForeign)
	if path == lm.metadataLogDirPath() || isLast || isMistake {
		return cause
	}
	lm.previousRun.clean = false
	lm.unopened = append(lm.unopened, DirInfo{Path: path, Total: -1, Free: -1, Failure: cause})
	lm.logger.Error("cannot open log directory; its partitions are offline", "directory", path, "error", cause)
	return nil
}

// readIdentity takes the identity from the first formatted log directory and checks it against the
// configuration.
func (lm *Manager) readIdentity() error {
	for _, d := range lm.locked {
		id, ok := d.Identity()
		switch {
		case !ok:
			continue
		case lm.config.ClusterID != "" && lm.config.ClusterID != id.ClusterID:
			return fmt.Errorf("%w: log directory %s belongs to cluster %s, "+
				"but CLUSTER_ID or moldau.cluster.id is %s: correct or unset it",
				logdir.ErrForeign, d.path, id.ClusterID, lm.config.ClusterID)
		case lm.config.NodeIDSet && lm.config.NodeID != id.NodeID:
			return fmt.Errorf("%w: log directory %s belongs to node %d, not %d: "+
				"set node.id=%[3]d, or log.dirs to another directory",
				logdir.ErrForeign, d.path, id.NodeID, lm.config.NodeID)
		}
		lm.previousRun.identity = &id
		break
	}
	return nil
}

// IgnoresCase reports whether a log directory ignores the letter case of names. It reads the disks.
func (lm *Manager) IgnoresCase() bool { return slices.ContainsFunc(lm.dirs, (*logDir).IgnoresCase) }

// StoredIdentity returns the identity that Open found in the log directories, or nil if all are new.
func (lm *Manager) StoredIdentity() *logdir.Identity { return lm.previousRun.identity }

// loadDir formats a new log directory or verifies the identity of an existing one. It then consumes
// the clean shutdown marker and loads the directory's state.
func (lm *Manager) loadDir(d *logDir) error {
	want := lm.identity
	if want.DirectoryID.IsZero() || d.path != lm.config.MetadataLogDir {
		want.DirectoryID = ident.NewUUID(lm.env.Rand)
	}
	if err := d.Claim(want); err != nil { // formats it, or checks the cluster ID and the node ID
		return err
	}
	id, _ := d.Identity()
	d.id = id.DirectoryID
	for _, other := range lm.dirs {
		if other.id == d.id {
			return fmt.Errorf("%w: log directories %s and %s have the same directory id %s; "+
				"one is a copy of the other: remove it from log.dirs",
				logdir.ErrForeign, other.path, d.path, d.id)
		}
	}
	if err := lm.replayJournal(d); err != nil {
		return err
	}
	epoch, clean, err := d.TakeCleanMarker()
	if err != nil {
		return err
	}
	hasLostNothing := clean || !d.previousRun.formatted
	if hasLostNothing {
		lm.previousRun.takenMarkers[d] = epoch // Close writes the marker again if the startup fails
	}
	d.previousRun.clean = clean
	lm.previousRun.clean = lm.previousRun.clean && clean
	if d.ManifestLost() { // the file that lists the directory's partitions
		lm.logger.Warn("log directory manifest is missing; a lost partition directory is detected only if a "+
			"checkpoint lists it",
			"directory", d.path)
	}
	// The boot ID changes when the machine restarts, so it tells a killed process from a power
	// loss.
	if d.previousRun.shutdown, err = d.BeginBoot(lm.env.BootID(), hasLostNothing); err != nil {
		return err
	}
	if err := d.load(); err != nil {
		return err
	}
	if err := lm.loadSetAsideLogs(d.fs, d.path); err != nil {
		return err
	}
	// These are faulty logs that are kept until their replacements are in sync.
	copies, err := d.DamagedCopies()
	for _, c := range copies {
		lm.damaged.add(d, c)
	}
	return err
}

// maxOpenLogFiles returns how many files the logs may keep open, given the process's file
// descriptor limit. Logs get half of the limit, because connections need the other half. The result
// is capped at the number of partitions that one broker can keep busy.
func maxOpenLogFiles(processMax int) int {
	const limit, minimum = 64 << 10, 16
	if processMax <= 0 { // unknown
		return limit
	}
	return max(min(processMax/2, limit), minimum)
}

// metadataLogDirPath returns the log directory that holds the metadata log, or the first log
// directory if the metadata log is stored elsewhere. The broker cannot run without this directory.
func (lm *Manager) metadataLogDirPath() string {
	if slices.Contains(lm.config.LogDirs, lm.config.MetadataLogDir) {
		return lm.config.MetadataLogDir
	}
	return lm.config.LogDirs[0]
}

// CheckUnused returns an error if any directory holds logs. It is called when the metadata log is
// empty. A new cluster has no logs, so finding one means that the metadata log was lost.
func (lm *Manager) CheckUnused() error {
	for _, d := range lm.dirs {
		// d.listed has the partitions in the manifest, and d.found those on disk.
		logs := maps.Clone(d.listed) // empty, and not nil, if the manifest is lost
		for tp, found := range d.found {
			logs[tp] = found.TopicID
		}
		for tp := range logs {
			return fmt.Errorf("the metadata log is empty, but log directory %s holds the logs of %d partitions, "+
				"such as %v: "+
				"the metadata was lost; in a cluster, move %s elsewhere and use --join; "+
				"on a single node, restore it, or keep this directory and set log.dirs to a new one",
				d.path, len(logs), tp, cluster.MetadataDir)
		}
	}
	return nil
}

// MetadataLogDir returns what the metadata log needs from the log directory that holds it: the
// directory's ID, the environment through which the log does its I/O, and how it was last shut
// down.
func (lm *Manager) MetadataLogDir() (id ident.DirectoryID, e env.Env, shutdown commitlog.ShutdownKind) {
	e = lm.env
	d := lm.dirs[slices.IndexFunc(lm.dirs, func(d *logDir) bool { return d.path == lm.metadataLogDirPath() })]
	if d.path != lm.config.MetadataLogDir {
		// The metadata log is outside the log directories, whose state says nothing about it.
		return d.id, e, commitlog.ShutdownUnknown
	}
	e.FS = d.fs
	return d.id, e, d.previousRun.shutdown
}
