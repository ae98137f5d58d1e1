package logtool

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const copyBufferBytes = 256 << 10

// copier assembles a temporary file from parts of other files, and renames it once it is complete
// and durable. It keeps the first error and returns it from finish.
type copier struct {
	fsys      env.FS
	dir, name string
	file      env.File
	at        int64 // the position in file of the next write
	buf       []byte
	err       error
}

func newCopier(fsys env.FS, dir, name string) *copier {
	c := &copier{fsys: fsys, dir: dir, name: name, buf: make([]byte, copyBufferBytes)}
	tmp := filepath.Join(dir, name+commitlog.TempExt)
	if err := fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.err = err
		return c
	}
	c.file, c.err = fsys.Create(tmp)
	return c
}

func (c *copier) write(b []byte) {
	if c.err == nil && len(b) > 0 {
		_, c.err = c.file.WriteAt(b, c.at)
		c.at += int64(len(b))
	}
}

// copy appends the bytes of f from position from up to, but not including, position to.
func (c *copier) copy(f io.ReaderAt, from, to int64) {
	for from < to && c.err == nil {
		b := c.buf[:min(to-from, int64(len(c.buf)))]
		_, c.err = io.ReadFull(io.NewSectionReader(f, from, to-from), b)
		if errors.Is(c.err, io.EOF) {
			c.err = io.ErrUnexpectedEOF
		}
		c.write(b)
		from += int64(len(b))
	}
}

// finish syncs the file and renames it into place. If commit is false or an error occurred, it
// removes the file instead.
func (c *copier) finish(commit bool) error {
	if c.file == nil {
		return c.err
	}
	if c.err == nil {
		c.err = c.file.Sync()
	}
	c.err = errors.Join(c.err, c.file.Close())
	tmp := filepath.Join(c.dir, c.name+commitlog.TempExt)
	if c.err != nil || !commit {
		return errors.Join(c.err, c.fsys.Remove(tmp))
	}
	return errors.Join(c.fsys.Rename(tmp, filepath.Join(c.dir, c.name)), c.fsys.SyncDir(c.dir))
}
