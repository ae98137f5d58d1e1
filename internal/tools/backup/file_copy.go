package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"strings"

	"github.com/moldau/moldau/internal/proto/backupctl"
)

// plannedFile is a file of a log that the backup needs.
type plannedFile struct {
	backupctl.File
	// source identifies the content that fill writes. Without it, the file is copied every time.
	source *Source
	// fill reads the file from the source. It returns errSkipFile to leave it out of the backup.
	fill func(context.Context, *fileWriter) error
}

var errSkipFile = errors.New("the file is not needed")

// isUnchangedSince reports whether earlier, which may be zero, has the content that f would get.
func (f plannedFile) isUnchangedSince(earlier File) bool {
	return f.source != nil && earlier.Source != nil && *f.source == *earlier.Source
}

// storeFiles gives the log's directory in the draft exactly these files, and adds them to the
// manifest. It reads only those that neither an earlier attempt nor the previous backup has.
func (l *logCopy) storeFiles(ctx context.Context, files []plannedFile) error {
	dir, err := l.removeOutdatedFiles(ctx, files)
	if err != nil {
		return wrapRepoError(err)
	}
	stored := make([]storedFile, len(files))
	err = l.creator.opt.Env.Parallel("backup file", len(files), parallelReuses, func(i int) (err error) {
		stored[i], err = l.storeFile(ctx, dir, files[i])
		if err == nil || errors.Is(err, errSkipFile) {
			return nil
		}
		l.failure.CompareAndSwap(nil, &err)
		return err
	})
	for _, f := range stored {
		if f.Source != nil { // also after an error, for the next attempt
			dir.files[f.Name] = f
		}
		if f.Name != "" {
			l.partition.Files = append(l.partition.Files, f.File)
		}
	}
	return err
}

// removeOutdatedFiles removes what an earlier attempt has written for the log, except for those of
// files that are unchanged. It returns what is left.
func (l *logCopy) removeOutdatedFiles(ctx context.Context, files []plannedFile) (*draftDir, error) {
	dir := l.creator.dirs[l.from.name.String()]
	before := *dir
	*dir = draftDir{topicID: l.partition.TopicID, files: make(map[string]storedFile)}
	var keep []string
	for _, f := range files {
		earlier := before.files[l.path(f.Name)]
		if before.topicID == dir.topicID && f.isUnchangedSince(earlier.File) {
			dir.files[earlier.Name] = earlier
			keep = append(keep, f.Name)
		}
	}
	return dir, l.creator.draft.beginDir(ctx, l.from.name.String(), keep)
}

func (l *logCopy) storeFile(ctx context.Context, dir *draftDir, f plannedFile) (storedFile, error) {
	stored, ok := dir.files[l.path(f.Name)]
	if !ok {
		stored, ok = l.reuseFile(ctx, f)
	}
	if !ok {
		return l.transferFile(ctx, f)
	}
	l.creator.meter.addUnchanged(stored)
	return stored, nil
}

// reuseFile takes f from the previous backup, and reports success.
func (l *logCopy) reuseFile(ctx context.Context, f plannedFile) (storedFile, bool) {
	c := l.creator
	previous := c.reuse[l.partition.TopicID+" "+l.path(f.Name)]
	if !f.isUnchangedSince(previous) {
		return storedFile{}, false
	}
	c.reuses.acquire()
	defer c.reuses.release()
	return storedFile{File: previous, shared: true}, c.draft.reuse(ctx, c.previousID, previous)
}

// transferFile copies f from the source.
func (l *logCopy) transferFile(ctx context.Context, f plannedFile) (storedFile, error) {
	l.creator.transfers.acquire()
	defer l.creator.transfers.release()
	// Many files wait for a slot. Each would otherwise wait out the same timeout.
	if err := l.failure.Load(); err != nil {
		return storedFile{}, *err
	}
	out, err := l.creator.draft.create(ctx, l.path(f.Name), f.Bytes)
	if err != nil {
		return storedFile{}, wrapRepoError(err)
	}
	w := &fileWriter{out: out, sum: sha256.New()}
	err = f.fill(ctx, w)
	if err == nil {
		err = wrapRepoError(w.flush())
	}
	if err != nil {
		out.discard()
		return storedFile{}, err
	}
	if err := out.finish(ctx); err != nil {
		return storedFile{}, wrapRepoError(err)
	}
	checksum := hex.EncodeToString(w.sum.Sum(nil))
	file := File{Name: l.path(f.Name), Bytes: w.at, SHA256: checksum, Source: f.source}
	if f.source == nil && strings.HasSuffix(f.Name, ".log") {
		file.ModifiedNs = f.ModifiedNs
	}
	return storedFile{File: file}, nil
}

// writeBuffer is the number of bytes buffered before a write. A batch of that size is not buffered.
const writeBuffer = 256 << 10

// fileWriter buffers writes to a backup file and computes its checksum.
type fileWriter struct {
	out io.Writer
	sum hash.Hash
	buf []byte
	at  int64 // total bytes, including those in buf
}

func (w *fileWriter) write(b []byte) error {
	w.at += int64(len(b))
	if len(b) >= writeBuffer {
		if err := w.flush(); err != nil {
			return err
		}
		return w.writeOut(b)
	}
	w.buf = append(w.buf, b...)
	if len(w.buf) < writeBuffer {
		return nil
	}
	return w.flush()
}

func (w *fileWriter) flush() error {
	err := w.writeOut(w.buf)
	w.buf = w.buf[:0]
	return err
}

func (w *fileWriter) writeOut(b []byte) error {
	w.sum.Write(b) // a hash returns no error
	_, err := w.out.Write(b)
	return err
}
