package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// NewLog returns the commands that work directly on log directories, without a broker.
func NewLog(c *command.CLI) *cobra.Command {
	cmd := command.NewParent("log", "Inspect, verify and repair log segments",
		`  moldau log verify moldau-data
  moldau log dump moldau-data/orders-0 --records
  moldau log repair moldau-data --skip-corrupt`,
		newLogDump(c), newLogVerify(c), newLogRepair(c))
	cmd.Long = `Inspect, verify and repair log segments on disk.

DIR is a log directory, a partition directory, or a copy of either. verify and
repair require the broker to be stopped. dump and verify are read-only and also
work on Apache Kafka's log directories.`
	return cmd
}

// openLogPath opens and locks the log directory, partition directory or file at path, to read it. If the segments
// lack records of the journal, it fails unless isTolerable accepts that error. The caller must close the result.
func openLogPath(c *command.CLI, path string, isTolerable func(error) bool) (*logtool.Target, error) {
	e := env.Real()
	e.FS = env.ReadOnlyOS{}
	target, err := lockLogPath(e.FS, path)
	if err != nil || target.LogDir == "" {
		return target, err
	}
	switch err := logdir.CheckReplayed(e, target.LogDir); {
	case err == nil:
	case isTolerable(err):
		fmt.Fprintf(c.Stderr, "warning: %v\n", err)
	default:
		return nil, errors.Join(err, target.Close())
	}
	return target, nil
}

// openLogPathToRepair is like openLogPath, but replays the journal, whose entries must not outlive a repair.
func openLogPathToRepair(c *command.CLI, path string) (*logtool.Target, error) {
	e := env.Real()
	target, err := lockLogPath(e.FS, path)
	if err != nil || target.LogDir == "" {
		return target, err
	}
	wasOpen := logdir.IsJournalOpen(e.FS, target.LogDir)
	replay, err := logdir.ReplayJournal(e, target.LogDir)
	if err != nil {
		return nil, errors.Join(err, target.Close())
	}
	if wasOpen {
		fmt.Fprintln(c.Stderr, "closed the journal, so the previous release can open the directory")
	}
	if replay.Restored > 0 {
		fmt.Fprintf(c.Stderr, "restored the latest records of %s from the journal\n",
			humanize.Plural(int64(replay.Restored), "partition"))
	}
	if replay.SetAside != "" {
		fmt.Fprintf(c.Stderr, "the journal was damaged (%v), so the last 30 seconds of records may be missing; "+
			"see what is left with: moldau log dump --records %s\n", replay.Damage, humanize.ShellWord(replay.SetAside))
	}
	return target, nil
}

func lockLogPath(fsys env.FS, path string) (*logtool.Target, error) {
	// The path "." has neither the partition's name nor that of its log directory, which holds the
	// lock. The absolute path has both.
	if filepath.Clean(path) == "." {
		var err error
		if path, err = filepath.Abs(path); err != nil {
			return nil, err
		}
	}
	// The boot ID of the operating system distinguishes a process crash from a power loss.
	opened, err := logtool.Open(fsys, resolveIntoLogDir(fsys, path), env.Real().BootID())
	switch {
	case errors.Is(err, env.ErrLocked):
		return nil, &admin.Error{
			Message: err.Error(),
			Hint:    "stop the broker, or run the command on a copy of the directory",
			Err:     err,
		}
	case errors.Is(err, fs.ErrNotExist):
		return nil, &admin.Error{
			Message: err.Error(),
			Hint:    "specify a directory from log.dirs (default: moldau-data)",
			Err:     err,
		}
	}
	return opened, err
}

// resolveIntoLogDir returns the symlink target of path if only the target reveals the enclosing log
// directory. Otherwise that directory's lock would be missed.
func resolveIntoLogDir(fsys env.FS, path string) string {
	hasLogDir := func(path string) bool {
		p, err := logtool.OpenUnlocked(fsys, path)
		return err == nil && p.LogDir != ""
	}
	if abs, err := filepath.Abs(path); err == nil && !hasLogDir(path) {
		if target, err := filepath.EvalSymlinks(abs); err == nil && hasLogDir(target) {
			return target
		}
	}
	return path
}
