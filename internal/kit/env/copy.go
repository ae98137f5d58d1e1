package env

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// Within reports whether path is dir or lies below it. The check is lexical and does not follow
// links.
func Within(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+separator)
}

// copyBuffer is the size of CopyFile's buffer in bytes.
const copyBuffer = 1 << 20

// CopyFile copies the first n bytes of from to the new file to, and syncs it. onChunk, if not nil,
// is called with each copied chunk and aborts the copy by returning an error. A partial copy is not
// removed.
func CopyFile(fsys FS, from, to string, n int64, onChunk func(p []byte) error) error {
	in, err := fsys.OpenRead(from)
	if err != nil {
		return err
	}
	defer in.Close() // it was only read
	out, err := fsys.Create(to)
	if err != nil {
		return err
	}
	if err = copyBytes(in, out, n, onChunk); err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("copy %s to %s: %w", from, to, err)
	}
	return nil
}

func copyBytes(in io.ReaderAt, out io.WriterAt, n int64, onChunk func(p []byte) error) error {
	buf := make([]byte, min(n, copyBuffer))
	for at := int64(0); at < n; {
		p := buf[:min(n-at, copyBuffer)]
		if m, err := in.ReadAt(p, at); m < len(p) {
			if err == nil || errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return fmt.Errorf("read at byte %d of %d: %w", at, n, err)
		}
		if _, err := out.WriteAt(p, at); err != nil {
			return err
		}
		if onChunk != nil {
			if err := onChunk(p); err != nil {
				return err
			}
		}
		at += int64(len(p))
	}
	return nil
}
