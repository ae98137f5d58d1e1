package logdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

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
	// SetAside is the path of the damaged ring. It is empty if the ring is missing and the machine has not restarted
	// since the directory was used, because the logs then have all their records.
	SetAside string
}

// ReplayJournal writes the records that only the journal holds into their segments, and then discards the
// journal. The caller has locked the log directory path, and has changed none of its logs. After an error or a
// crash, the call may be repeated.
//
// After damage, the directory no longer claims that its synced topics are complete. No commit after the damage is
// replayed, because the lost one may have held a part of any transaction, or the output for a later offset commit.
func ReplayJournal(e env.Env, path string) (Replay, error) {
	result, err := applyJournal(e, path, commitlog.Extent.Restore)
	if err == nil && result.Damage != nil {
		result.SetAside, err = giveUpRing(e, path)
	}
	if err == nil {
		err = DiscardJournal(e.FS, path)
	}
	if err != nil {
		return result, fmt.Errorf("replay the journal of %s: %w", path, commitlog.WrapTransient(err))
	}
	return result, nil
}

// damagedRingPrefix begins the name of a ring that was set aside.
const damagedRingPrefix = journal.RingName + ".damaged-"

// giveUpRing makes the broker write a new ring. It returns Replay.SetAside.
func giveUpRing(e env.Env, path string) (setAside string, err error) {
	if err := removeDurably(e.FS, path, SyncedTopicsName); err != nil {
		return "", err
	}
	name := damagedRingPrefix + e.Clock.Now().UTC().Format("20060102T150405.000Z")
	setAside = filepath.Join(path, name)
	err = e.FS.Rename(filepath.Join(path, journal.RingName), setAside)
	switch {
	case err == nil:
		return setAside, e.FS.SyncDir(path)
	case !errors.Is(err, fs.ErrNotExist):
		return "", err
	case LastShutdownKind(e.FS, path, e.BootID()) == commitlog.ShutdownKilled:
		return "", nil
	}
	return setAside, env.WriteFile(e.FS, path, name, nil) // an empty file stands for the loss
}

// IsDamagedRing reports whether path names a ring that ReplayJournal has set aside.
func IsDamagedRing(path string) bool {
	return strings.HasPrefix(filepath.Base(path), damagedRingPrefix)
}

// DamagedRings returns the paths of the rings that are set aside. They stay until an operator deletes them.
func (d *Directory) DamagedRings() (paths []string, err error) {
	entries, err := d.fsys.ReadDir(d.path)
	for _, e := range entries {
		if IsDamagedRing(e.Name()) {
			paths = append(paths, filepath.Join(d.path, e.Name()))
		}
	}
	return paths, err
}

// MarkJournalOpen must follow journal.Journal.Open, and precede the first commit. Until DiscardJournal, a
// missing file of the journal is damage, and earlier releases refuse the log directory path.
func MarkJournalOpen(fsys env.FS, path string) error { return setJournaled(fsys, path, true) }

// IsJournalOpen reports whether the log directory path is known to have the mark of MarkJournalOpen.
func IsJournalOpen(fsys env.FS, path string) bool {
	id, _, _ := readMarkedIdentity(fsys, path) // others report what is wrong with the file
	return id.isJournaled
}

// DiscardJournal durably drops the entries of the journal in the log directory path. Their logs must have been
// restored or flushed, and the journal must take no commits.
func DiscardJournal(fsys env.FS, path string) error {
	err := setJournaled(fsys, path, false)
	if env.NoSpace(err) { // a broker must be able to stop and start on a full disk
		err = fsys.Rename(filepath.Join(path, journal.StateName), filepath.Join(path, discardedStateName))
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return fsys.SyncDir(path)
		}
	}
	if err != nil {
		return err
	}
	return journal.Discard(fsys, path)
}

// discardedStateName explains why a journal that is still marked as open has no state.
const discardedStateName = journal.StateName + ".discarded"

func setJournaled(fsys env.FS, path string, isJournaled bool) error {
	id, formatted, err := readMarkedIdentity(fsys, path)
	if !isJournaled && !id.isJournaled {
		return nil // others report what is wrong with the file
	}
	if !formatted {
		return cmp.Or(err, fmt.Errorf("%s has no %s", path, metaName))
	}
	id.isJournaled = isJournaled
	if err := env.WriteFile(fsys, path, metaName, id.encode()); err != nil {
		return err
	}
	if exists(fsys, path, discardedStateName) {
		return removeDurably(fsys, path, discardedStateName)
	}
	return nil
}

// ErrNotReplayed means that the segments of a log directory lack records of its intact journal.
var ErrNotReplayed = errors.New("as after a power loss, or in a copy of a running node")

// CheckReplayed returns an error unless a tool that reads the segments in the log directory path sees all
// records. It changes nothing. No broker may run there.
func CheckReplayed(e env.Env, path string) error {
	const remedy = "start the broker once, or run: moldau log repair --apply "
	result, err := applyJournal(e, path, commitlog.Extent.IsMissing)
	switch {
	case err != nil:
		return fmt.Errorf("read the journal of %s: %w", path, err)
	case result.Damage != nil:
		return fmt.Errorf("the journal of %s is damaged: %w; to go on without the records after the damage, %s",
			path, result.Damage, remedy+humanize.ShellWord(path))
	case result.Restored > 0:
		return fmt.Errorf("the latest records of %s are only in its journal, %w; %s",
			path, ErrNotReplayed, remedy+humanize.ShellWord(path))
	}
	return nil
}

// readJournal ignores a state file beside a clean shutdown marker, unless the journal is marked as open. A copy that
// was updated without deleting files has both.
func readJournal(fsys env.FS, path string) (journal.Contents, error) {
	id, _, err := readMarkedIdentity(fsys, path)
	hasState := exists(fsys, path, journal.StateName)
	switch {
	case hasState && err != nil:
		return journal.Contents{}, err
	case !hasState && exists(fsys, path, discardedStateName), !id.isJournaled && exists(fsys, path, cleanName):
		return journal.Contents{}, nil
	}
	return journal.Read(fsys, path, id.isJournaled)
}

func exists(fsys env.FS, dir, name string) bool {
	_, err := fsys.Stat(filepath.Join(dir, name))
	return !errors.Is(err, fs.ErrNotExist)
}

// applyJournal calls apply for each entry of the journal whose log still exists.
func applyJournal(
	e env.Env, path string, apply func(commitlog.Extent, env.FS, string) (wasMissing bool, _ error),
) (Replay, error) {
	contents, err := readJournal(e.FS, path)
	if err != nil || len(contents.Logs) == 0 {
		return Replay{Damage: contents.Damage}, err
	}
	dirs, err := findLogs(e.FS, path)
	if err != nil {
		return Replay{}, err
	}
	if contents.IsUnmarked {
		apply = checkPresent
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

// checkPresent takes the place of a replay if the journal's mark was cleared, which only follows a flush of all
// entries. If a log lacks one, someone has edited the mark, and any release may have changed it since.
func checkPresent(e commitlog.Extent, fsys env.FS, dir string) (wasMissing bool, _ error) {
	isMissing, err := e.IsMissing(fsys, dir)
	if isMissing && err == nil {
		err = fmt.Errorf("%w in %s, and %s does not mark it as open", commitlog.ErrExtentMismatch, dir, metaName)
	}
	return false, err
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
