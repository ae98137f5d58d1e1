package journal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
)

// Open makes the journal take commits. Any earlier journal of the directory must have been discarded. key must be
// random: it tells the commits of this run from older ones, and from records that imitate them.
//
// Open keeps an existing ring whatever its size, and otherwise writes one of newBytes, unless ctx ends
// first. It may be repeated after an error, and after Close and a Checkpoint.
func (j *Journal) Open(ctx context.Context, key uint64, newBytes int64) error {
	path := filepath.Join(j.dir, RingName)
	isOld := HasRing(j.fsys, j.dir)
	if !isOld {
		if err := createRing(ctx, j.fsys, j.dir, max(newBytes, ringBytesMin)); err != nil {
			return fmt.Errorf("create %s: %w", path, err)
		}
	}
	f, err := j.fsys.Open(path)
	if err != nil {
		return err
	}
	size, err := stampRing(f, key)
	if err == nil {
		j.mu.Lock()
		j.mu.state.key = key
		j.mu.changes++
		j.mu.Unlock()
		err = j.saveState()
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	env.BypassPageCache(f)
	j.commit.Lock()
	defer j.commit.Unlock()
	j.commit.file = f
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.size = size
	j.commit.erased = j.mu.head
	if isOld {
		j.commit.erased -= size
	}
	return nil
}

// HasRing reports whether Open would keep a ring in the log directory dir, and so needs no space for one.
func HasRing(fsys env.FS, dir string) bool {
	info, err := fsys.Stat(filepath.Join(dir, RingName))
	return err == nil && info.Size() >= ringBytesMin
}

// createRing writes the zeros in small steps, so that the syncs of the logs do not wait long behind them.
func createRing(ctx context.Context, fsys env.FS, dir string, size int64) error {
	const stepBytes = 2 << 20
	zeros := make([]byte, min(size, stepBytes))
	return env.ReplaceFile(fsys, dir, RingName, func(w io.WriterAt) error {
		f := w.(env.File)
		for at := int64(0); at < size; at += stepBytes {
			if err := ctx.Err(); err != nil {
				return err
			}
			if _, err := f.WriteAt(zeros[:min(stepBytes, size-at)], at); err != nil {
				return err
			}
			if err := f.Sync(); err != nil {
				return err
			}
			env.DropCachedPages(f)
		}
		return nil
	})
}

// stampRing durably writes the stamp, and returns its position.
func stampRing(f env.File, key uint64) (int64, error) {
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	at := stampPosition(size)
	if _, err := f.WriteAt(encodeStamp(key), at); err != nil {
		return 0, err
	}
	return at, f.Sync()
}

// HasLostFile reports whether someone has deleted or shortened a file of the open journal. Its commits would then not
// survive a power loss.
func (j *Journal) HasLostFile() bool {
	_, size := j.Usage()
	_, stateErr := j.fsys.Stat(filepath.Join(j.dir, StateName))
	ring, ringErr := j.fsys.Stat(filepath.Join(j.dir, RingName))
	isShort := ringErr == nil && stampPosition(ring.Size()) != size
	return isShort || errors.Is(errors.Join(stateErr, ringErr), fs.ErrNotExist)
}

// Close closes the ring, and leaves its entries for the next start or a Checkpoint.
func (j *Journal) Close() {
	j.commit.Lock()
	defer j.commit.Unlock()
	if j.commit.file != nil {
		_ = j.commit.file.Close() // each commit has been synced
		j.commit.file = nil
	}
	if j.commit.buf != nil {
		j.commit.free()
		j.commit.buf = nil
	}
}
