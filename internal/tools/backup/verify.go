package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/moldau/moldau/internal/store/objectstore"
)

// Problem describes a backup file that failed verification.
type Problem struct {
	File        string `json:"file"`
	Description string `json:"description"`
}

// Verify reads every file of the backup and returns the files that do not match the manifest m.
// progress, if not nil, receives the bytes read and the total. Problems in the backup are not
// errors; Verify returns an error only if ctx is done or a file is not accessible.
func Verify(ctx context.Context, repo Repository, m *Manifest, progress func(done, total int64)) ([]Problem, error) {
	problems := []Problem{}
	var done int64
	total := m.Bytes()
	for _, f := range m.files() {
		onChunk := func(p []byte) error {
			done += int64(len(p))
			if progress != nil {
				progress(done, total)
			}
			return ctx.Err()
		}
		err := f.read(ctx, repo, m.ID, onChunk)
		if ctx.Err() != nil {
			return problems, ctx.Err()
		}
		if isUnreachable(err) || errors.Is(err, objectstore.ErrArchived) { // the file may be intact
			return problems, err
		}
		if err != nil {
			problems = append(problems, Problem{repo.Path(f.pathIn(m.ID)), err.Error()})
		}
	}
	return problems, nil
}

// IsArchived reports whether a lifecycle rule has archived the largest file of a backup. Such rules
// often spare small objects, such as the manifest.
func IsArchived(ctx context.Context, repo Repository, m *Manifest) bool {
	b, isBucket := repo.(*bucket)
	if !isBucket {
		return false
	}
	largest := slices.MaxFunc(m.files(), func(a, b File) int { return cmp.Compare(a.Bytes, b.Bytes) })
	err := objectstore.ReadAt(ctx, b.store, largest.pathIn(m.ID), make([]byte, 1), 0 /* offset */)
	return errors.Is(err, objectstore.ErrArchived)
}

// files returns all files that the manifest lists.
func (m *Manifest) files() []File {
	files := []File{m.Metadata}
	for _, p := range m.Partitions {
		files = append(files, p.Files...)
	}
	return files
}

const readBuffer = 1 << 20

// read passes the content of the file in backup id to onChunk. It returns an error if the size or
// checksum differs from the manifest.
func (f File) read(ctx context.Context, repo Repository, id string, onChunk func([]byte) error) error {
	in, size, err := repo.open(ctx, f.pathIn(id))
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("file is missing")
	}
	if err != nil {
		return err
	}
	defer in.Close() // read-only
	if size != f.Bytes {
		return fmt.Errorf("file has %d bytes, expected %d", size, f.Bytes)
	}
	sum := sha256.New()
	buf := make([]byte, min(size, readBuffer))
	for at := int64(0); at < size; {
		p := buf[:min(size-at, readBuffer)]
		if _, err := io.ReadFull(in, p); err != nil {
			return fmt.Errorf("read failed at byte %d: %w", at, err)
		}
		sum.Write(p) // a hash returns no error
		if err := onChunk(p); err != nil {
			return err
		}
		at += int64(len(p))
	}
	if got := hex.EncodeToString(sum.Sum(nil)); got != f.SHA256 {
		return fmt.Errorf("checksum mismatch: SHA-256 is %s, expected %s", got, f.SHA256)
	}
	return nil
}
