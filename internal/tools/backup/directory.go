package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/logdir"
)

// directory is a Repository in a file system. A file lock admits one writer, and the directory of a
// draft has the suffix ".unfinished". A draft is a backup that is being written, and a manifest is
// the list of a backup's files.
type directory struct {
	fsys env.FS
	root string
}

func (d directory) Path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d directory) Close() {}

func (d directory) list(context.Context) (ids []string, err error) {
	entries, err := d.fsys.ReadDir(d.root)
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), unfinishedName) {
			continue
		}
		// A directory that is named like a backup counts even if it has lost its manifest.
		if _, err := d.fsys.Stat(d.Path(path.Join(e.Name(), manifestName))); err == nil || isTimestampID(e.Name()) {
			ids = append(ids, e.Name())
		}
	}
	return ids, err
}

func (d directory) open(_ context.Context, name string) (io.ReadCloser, int64, error) {
	f, err := d.fsys.OpenRead(d.Path(name))
	if err != nil {
		return nil, 0, err
	}
	size, err := f.Size()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(f, 0, size), f}, size, nil
}

func (d directory) prepare(_ context.Context, logDirs []string) (release func(), err error) {
	if err := d.checkLocation(logDirs); err != nil {
		return nil, err
	}
	if err := d.fsys.MkdirAll(d.root); err != nil {
		return nil, err
	}
	lock, err := d.fsys.Lock(d.Path(lockName))
	if errors.Is(err, env.ErrLocked) {
		err = fmt.Errorf("another backup is in progress in %s: %w", d.root, err)
	}
	if err != nil {
		return nil, err
	}
	return func() { _ = lock.Close() }, nil // process exit releases the lock too
}

// checkLocation rejects a repository that overlaps a log directory.
func (d directory) checkLocation(logDirs []string) error {
	root := absolute(d.root)
	dirs := slices.Clone(logDirs)
	// logDirs is empty for a backup over the network, so the parents are inspected too.
	for dir := root; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := logdir.Inspect(d.fsys, dir); err == nil {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		if env.Within(root, absolute(dir)) || env.Within(absolute(dir), root) {
			return fmt.Errorf("repository %s and log directory %s overlap; "+
				"choose a separate directory, preferably on another disk", d.root, dir)
		}
	}
	return nil
}

// absolute cleans a path, and resolves a relative one if the working directory is known.
func absolute(name string) string {
	isRooted := path.IsAbs(filepath.ToSlash(name))
	if resolved, err := filepath.Abs(name); err == nil && !isRooted {
		return resolved
	}
	return filepath.Clean(name)
}

// begin starts a draft and returns its ID. That is always the given one, because a directory has
// one writer at a time.
func (d directory) begin(_ context.Context, id string) (draft, string, error) {
	entries, err := d.fsys.ReadDir(d.root)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinishedName) {
			err = errors.Join(err, d.fsys.RemoveAll(d.Path(e.Name())))
		}
	}
	if err != nil {
		return nil, "", err
	}
	return directoryDraft{repo: d, directory: directory{d.fsys, d.Path(id + unfinishedName)}}, id, nil
}

// directoryDraft is an unfinished backup's directory, which is created with its first file.
type directoryDraft struct {
	directory
	repo directory
}

func (d directoryDraft) create(_ context.Context, name string, _ int64) (draftFile, error) {
	if err := d.fsys.MkdirAll(d.Path(path.Dir(name))); err != nil {
		return nil, err
	}
	f, err := d.fsys.Create(d.Path(name))
	if err != nil {
		return nil, err
	}
	return directoryFile{io.NewOffsetWriter(f, 0), f, d.fsys}, nil
}

// reuse creates a hard link to the file f of the earlier backup id, and reports success.
func (d directoryDraft) reuse(_ context.Context, id string, f File) bool {
	from := d.repo.Path(f.pathIn(id))
	info, err := d.fsys.Stat(from)
	if err != nil || info.Size() != f.Bytes {
		return false
	}
	return d.fsys.Link(from, d.Path(f.Name)) == nil
}

func (d directoryDraft) finishDir(dir string) error { return d.fsys.SyncDir(d.Path(dir)) }

func (d directoryDraft) removeDir(_ context.Context, dir string) error {
	if err := checkPartitionDir(d.fsys, d.Path(dir)); err != nil {
		return err
	}
	return d.fsys.RemoveAll(d.Path(dir))
}

func (d directoryDraft) beginDir(_ context.Context, dir string, keep []string) error {
	if err := d.fsys.MkdirAll(d.Path(dir)); err != nil {
		return err
	}
	// Each copy of a log begins here, so no two logs come to share a directory.
	if err := checkPartitionDir(d.fsys, d.Path(dir)); err != nil {
		return err
	}
	entries, err := d.fsys.ReadDir(d.Path(dir))
	for _, e := range entries {
		if !slices.Contains(keep, e.Name()) {
			err = errors.Join(err, d.fsys.Remove(d.Path(path.Join(dir, e.Name()))))
		}
	}
	return err
}

// checkPartitionDir fails if dir leads to the directory of another topic's partition.
func checkPartitionDir(fsys env.FS, dir string) error {
	err := env.CheckLetterCase(fsys, dir)
	if errors.Is(err, env.ErrLetterCase) {
		return fmt.Errorf("%w; a cluster with both topics needs a case-sensitive disk", err)
	}
	return err
}

// commit renames the directory to its final name.
func (d directoryDraft) commit(ctx context.Context, m *Manifest) error {
	m.setRewrites(func(string) int { return 0 }) // the previous backup may have come from a bucket
	if err := m.write(ctx, d); err != nil {
		return err
	}
	if err := d.fsys.SyncDir(d.root); err != nil {
		return err
	}
	if err := d.fsys.Rename(d.root, d.repo.Path(m.ID)); err != nil {
		return err
	}
	return d.fsys.SyncDir(d.repo.root)
}

func (d directoryDraft) abort(context.Context) { _ = d.fsys.RemoveAll(d.root) }

type directoryFile struct {
	io.Writer
	file env.File
	fsys env.FS
}

func (f directoryFile) finish(context.Context) error {
	return errors.Join(f.file.Sync(), f.file.Close())
}

// discard ignores errors, because no manifest will list the file.
func (f directoryFile) discard() {
	_ = f.file.Close()
	_ = f.fsys.Remove(f.file.Name())
}
