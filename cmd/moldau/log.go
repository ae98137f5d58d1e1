package main

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/offline"
)

// newLog is the commands that look at log directories from outside, and mend them.
func newLog(c *cli) *cobra.Command {
	cmd := newParentCommand("log", "Look at what is on the disk, check it, and mend it",
		`  moldau log verify moldau-data
  moldau log dump moldau-data/orders-0 --records
  moldau log repair moldau-data --leave-out`,
		newLogDump(c), newLogVerify(c), newLogRepair(c))
	cmd.Long = `Look at what is on the disk, check it, and mend it.

DIR is a log directory, the directory of one partition in it, or a copy of either. verify and repair refuse
a directory that a broker holds, dump only on Windows. dump and verify change nothing, and read
directories of Apache Kafka too.`
	return cmd
}

// openLogPath takes the place that path names.
func openLogPath(fsys env.FS, path string) (*offline.Target, error) {
	if filepath.Clean(path) == "." { // it tells neither the partition nor the log directory above, which has the lock
		var err error
		if path, err = filepath.Abs(path); err != nil {
			return nil, err
		}
	}
	p, err := offline.Open(fsys, resolveIntoLogDir(fsys, path), env.Real().BootID())
	switch {
	case errors.Is(err, env.ErrLocked):
		return nil, &userError{message: err.Error(), hint: "stop the broker, or copy the directory and look at the copy", err: err}
	case errors.Is(err, fs.ErrNotExist):
		return nil, &userError{message: err.Error(), hint: "the directory that log.dirs names; moldau-data where nothing was configured", err: err}
	}
	return p, err
}

// resolveIntoLogDir follows the symbolic links in a path that leads into a log directory and does not show it, so that its lock is not missed.
func resolveIntoLogDir(fsys env.FS, path string) string {
	hasLogDir := func(path string) bool {
		p, err := offline.OpenUnlocked(fsys, path)
		return err == nil && p.Root != ""
	}
	if abs, err := filepath.Abs(path); err == nil && !hasLogDir(path) {
		if target, err := filepath.EvalSymlinks(abs); err == nil && hasLogDir(target) {
			return target
		}
	}
	return path
}
