package logdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// replayWorkers is the number of logs that a replay syncs at once.
const replayWorkers = 64

// Replay is the outcome of ReplayJournal.
type Replay struct {
	Restored int // the number of logs that lacked records
	// Damage says why acknowledged records may still be missing, or is nil.
	Damage error
}

// ReplayJournal writes the records that only the journal holds into their segments, and then discards the
// journal. The caller has locked the log directory path, and has changed none of its logs. After an error or a
// crash, the call may be repeated.
//
// After damage, the directory no longer claims that its synced topics are complete.
func ReplayJournal(e env.Env, path string) (Replay, error) {
	result, err := applyJournal(e, path, commitlog.Extent.Restore)
	if err == nil && result.Damage != nil {
		err = removeDurably(e.FS, path, SyncedTopicsName)
	}
	if err == nil {
		err = journal.Discard(e.FS, path)
	}
	if err == nil && result.Damage != nil {
		err = removeDurably(e.FS, path, journal.RingName) // the broker writes a new one
	}
	if err != nil {
		return result, fmt.Errorf("replay the journal of %s: %w", path, commitlog.WrapTransient(err))
	}
	return result, nil
}

// CheckReplayed returns an error unless a tool that reads the segments in the log directory path sees all
// records. It changes nothing. No broker may run there.
func CheckReplayed(e env.Env, path string) error {
	const remedy = "start the broker once, or run: moldau log repair --apply "
	result, err := applyJournal(e, path, commitlog.Extent.IsMissing)
	switch {
	case err != nil:
		return fmt.Errorf("read the journal of %s: %w", path, err)
	case result.Damage != nil:
		return fmt.Errorf("the journal of %s is damaged: %w; to give up the records after the damage, %s",
			path, result.Damage, remedy+humanize.ShellWord(path))
	case result.Restored > 0:
		return fmt.Errorf("the latest records of %s are only in its journal, as after a power loss; %s",
			path, remedy+humanize.ShellWord(path))
	}
	return nil
}

// applyJournal calls apply for each entry of the journal whose log still exists.
func applyJournal(
	e env.Env, path string, apply func(commitlog.Extent, env.FS, string) (wasMissing bool, _ error),
) (Replay, error) {
	contents, err := journal.Read(e.FS, path)
	if err != nil || len(contents.Logs) == 0 {
		return Replay{Damage: contents.Damage}, err
	}
	dirs, err := findLogs(e.FS, path)
	if err != nil {
		return Replay{}, err
	}
	wereMissing := make([]bool, len(contents.Logs))
	mismatches := make([]error, len(contents.Logs))
	err = e.Parallel("replay journal", len(contents.Logs), replayWorkers, func(i int) (err error) {
		entry := contents.Logs[i]
		dir, exists := dirs[entry.ID]
		if !exists {
			return nil
		}
		wereMissing[i], err = apply(entry.Extent, e.FS, dir)
		if errors.Is(err, commitlog.ErrExtentMismatch) {
			mismatches[i], err = err, nil
		}
		return err
	})
	restored := slices.DeleteFunc(wereMissing, func(wasMissing bool) bool { return !wasMissing })
	return Replay{Restored: len(restored), Damage: cmp.Or(contents.Damage, cmp.Or(mismatches...))}, err
}

// findLogs returns the partition directories by their logs. The manifest identifies one that has lost its
// partition.metadata.
func findLogs(fsys env.FS, path string) (map[journal.LogID]string, error) {
	found, err := PartitionDirs(fsys, path)
	listed, _, _ := ReadManifest(fsys, path) // others report what is wrong with it
	dirs := make(map[journal.LogID]string, len(found))
	for _, p := range found {
		dirs[journal.LogID{Topic: cmp.Or(p.TopicID, listed[p.Partition]), Partition: p.Partition.Partition}] = p.Dir
	}
	return dirs, err
}

func removeDurably(fsys env.FS, dir, name string) error {
	if err := fsys.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fsys.SyncDir(dir)
}
