// Package offline looks at log directories that no broker holds, and mends them: what the commands below moldau log do.
//
// It reads with the functions with which a broker reads, so that what it says is what a start would find. A dump alone may be
// made beside a broker.
package offline

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Names in a log directory that the tools know beside those of the commit log.
const (
	metadataDir  = "moldau-metadata"
	metaName     = "meta.properties"
	lockName     = ".lock"
	cleanName    = ".kafka_cleanshutdown"
	manifestName = "moldau.manifest"
	bootName     = "moldau.boot"
)

// Target is what a path names.
type Target struct {
	Path string
	// Root is the log directory that holds the path, the path itself or one above; empty where there is none, as for a copy of a
	// partition's directory.
	Root string
	// File says that the path is a file, Partition that it is the directory of one log.
	File, Partition bool

	fsys   env.FS
	bootID string
	lock   io.Closer
}

// Open looks what stands at a path, and locks the log directory around it, so that no broker changes it meanwhile.
// boot is the life of the operating system (env.Env.BootID), by which a kill is told from a loss of power.
// Errors: env.ErrLocked while a broker holds it.
func Open(fsys env.FS, path, bootID string) (*Target, error) {
	p, err := OpenUnlocked(fsys, path)
	if err != nil {
		return nil, err
	}
	p.bootID = bootID
	if p.Root == "" {
		return p, nil
	}
	p.lock, err = fsys.Lock(filepath.Join(p.Root, lockName))
	switch {
	case errors.Is(err, env.ErrLocked):
		return nil, fmt.Errorf("log directory %s is in use: %w", p.Root, err)
	case err != nil && !errors.Is(err, fs.ErrNotExist): // a directory that no broker has opened has no lock
		return nil, fmt.Errorf("lock log directory %s: %w", p.Root, err)
	}
	return p, nil
}

// OpenUnlocked is Find without the lock. The place is good for Dump alone, which shows each file by itself and compares none with another.
func OpenUnlocked(fsys env.FS, path string) (*Target, error) {
	path = filepath.Clean(path)
	info, err := fsys.Stat(path)
	if err != nil {
		return nil, err
	}
	p := &Target{Path: path, File: !info.IsDir(), fsys: fsys}
	dir := path
	if p.File {
		dir = filepath.Dir(path)
	}
	for _, root := range []string{dir, filepath.Dir(dir)} {
		if p.Root == "" && isRoot(fsys, root) {
			p.Root = root
		}
	}
	p.Partition = !p.File && p.Root != path
	_, named := partitionOf(path)
	expected := p.Root != "" && (named || filepath.Base(path) == metadataDir) // a log even if it has lost all its files
	if p.Partition && !expected && !isLog(fsys, path) {
		return nil, fmt.Errorf("%s is neither a log directory (it has no %s) nor a partition's (it has no segments)", path, metaName)
	}
	return p, nil
}

// Close gives the lock back.
func (p *Target) Close() error {
	if p.lock == nil {
		return nil
	}
	return p.lock.Close()
}

// isRoot reports whether dir is a log directory.
func isRoot(fsys env.FS, dir string) bool {
	for _, name := range []string{metaName, manifestName, "recovery-point-offset-checkpoint"} {
		if _, err := fsys.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}

// isLog reports whether dir holds segments, or what is left of a log without any.
func isLog(fsys env.FS, dir string) bool {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return false
	}
	for _, e := range entries {
		if _, ext, _ := commitlog.BaseOf(e.Name()); ext == ".log" || e.Name() == "partition.metadata" || e.Name() == "leader-epoch-checkpoint" {
			return true
		}
	}
	return false
}

// partitionOf is the partition whose directory dir is by its name; false for the metadata log and for copies under other names.
func partitionOf(dir string) (moldau.TopicPartition, bool) {
	tp, err := moldau.ParseTopicPartition(filepath.Base(dir))
	return tp, err == nil && filepath.Base(dir) != metadataDir
}
