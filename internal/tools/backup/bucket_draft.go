package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

const (
	// reserveAttemptsMax limits how many IDs a backup tries.
	reserveAttemptsMax = 20
	// abortTimeout limits the removal of a failed backup.
	abortTimeout = 30 * time.Second
)

// bucketDraft is an unfinished backup in a bucket. It writes the files to their final keys, and
// keeps a marker object that reserves the ID and shows that the writer is alive.
type bucketDraft struct {
	*bucket
	id         string
	committing bool                // the manifest may exist
	tempSpace  *semaphore.Weighted // tempBytes, of which each staged file holds its size
	// cannotCopy is set once the server has failed a copy for as long as it is repeated. Each further
	// file would wait as long.
	cannotCopy atomic.Bool

	mu struct {
		sync.Mutex
		marker     string    // the key of the last one
		renewed    time.Time // when it was written
		isRenewing bool
		// objects has the files for which objects may exist, by dir and then by name.
		objects map[string]map[string]draftObject
	}
}

// draftObject describes the last key to which a file was written.
type draftObject struct {
	rewrite   int // see File.Rewrite
	isDeleted bool
}

func (b *bucket) begin(ctx context.Context, id string) (draft, string, error) {
	b.deleteAbandonedDrafts(ctx)
	for range reserveAttemptsMax {
		d := &bucketDraft{bucket: b, id: id, tempSpace: semaphore.NewWeighted(b.tempBytes)}
		d.mu.objects = make(map[string]map[string]draftObject)
		reserved, err := d.reserveID(ctx)
		if err != nil {
			return nil, "", err
		}
		if reserved {
			return d, id, nil
		}
		id = nextID(id) // the same time with a higher sequence number
	}
	return nil, "", fmt.Errorf("other backups are starting in %s; run this one again", b.url)
}

func (b *bucket) randomName() string {
	var nonce [8]byte
	b.env.Rand(nonce[:])
	return fmt.Sprintf("%x", nonce)
}

// newKey returns a key without an object for a file that is about to be written.
func (d *bucketDraft) newKey(name string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir := path.Dir(name)
	if d.mu.objects[dir] == nil {
		d.mu.objects[dir] = make(map[string]draftObject)
	}
	last, wasWritten := d.mu.objects[dir][name]
	next := draftObject{rewrite: last.rewrite}
	if wasWritten && !last.isDeleted {
		next.rewrite++
	}
	d.mu.objects[dir][name] = next
	return File{Name: name, Rewrite: next.rewrite}.pathIn(d.id)
}

func (d *bucketDraft) lastObject(name string) draftObject {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.objects[path.Dir(name)][name]
}

// remove deletes the last object of a file. If the bucket refuses, the object stays, and the manifest
// does not name it.
func (d *bucketDraft) remove(ctx context.Context, name string) error {
	last := d.lastObject(name)
	if last.isDeleted {
		return nil
	}
	err := d.store.Delete(ctx, File{Name: name, Rewrite: last.rewrite}.pathIn(d.id))
	if objectstore.IsRefused(err) {
		return nil
	}
	d.markDeleted(name, err == nil)
	return err
}

// putOnce writes an object whose key has never had other content. If a response is lost, a bucket that
// forbids overwrites refuses the repeated request, although the object is in place.
func (d *bucketDraft) putOnce(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	err := d.store.Put(ctx, key, r, size)
	if objectstore.IsRefused(err) && d.hasSize(ctx, key, size) {
		return nil
	}
	return err
}

func (d *bucketDraft) hasSize(ctx context.Context, key string, want int64) bool {
	size, err := d.store.Stat(ctx, key)
	return err == nil && size == want
}

// create stages the file in tempDir, because an upload begins with its size and checksum.
func (d *bucketDraft) create(ctx context.Context, name string, size int64) (draftFile, error) {
	if err := d.renewMarker(ctx); err != nil {
		return nil, err
	}
	reserved := min(size, d.tempBytes)
	if err := d.tempSpace.Acquire(ctx, reserved); err != nil {
		return nil, err
	}
	f, err := d.env.FS.Create(filepath.Join(d.tempDir, "moldau-backup-"+d.randomName()))
	if err != nil {
		d.tempSpace.Release(reserved)
		return nil, d.stagingError(err)
	}
	// Where an open file can be removed, a killed process leaves nothing behind.
	_ = d.env.FS.Remove(f.Name())
	return &stagedFile{draft: d, name: name, file: f, reserved: reserved}, nil
}

func (d *bucketDraft) stagingError(err error) error {
	return fmt.Errorf("stage a file for %s: %w; "+
		"set TMPDIR to a directory with space for 1 GiB, or for the largest segment if that is more", d.url, err)
}

// reuse copies the file f of the earlier backup id within the server, and reports success.
func (d *bucketDraft) reuse(ctx context.Context, id string, f File) bool {
	if d.cannotCopy.Load() || d.renewMarker(ctx) != nil {
		return false
	}
	key := d.newKey(f.Name)
	err := d.store.Copy(ctx, f.pathIn(id), key)
	if err == nil && d.hasSize(ctx, key, f.Bytes) {
		return true
	}
	if errors.Is(err, objectstore.ErrUnavailable) {
		d.cannotCopy.Store(true)
	}
	if errors.Is(err, objectstore.ErrArchived) || errors.Is(err, objectstore.ErrNotFound) { // nothing was written
		d.markDeleted(f.Name, true)
	}
	_ = d.remove(ctx, f.Name) // if that fails, the upload gets another key
	return false
}

func (d *bucketDraft) markDeleted(name string, isDeleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	objects := d.mu.objects[path.Dir(name)]
	objects[name] = draftObject{rewrite: objects[name].rewrite, isDeleted: isDeleted}
}

func (d *bucketDraft) finishDir(string) error { return nil }

func (d *bucketDraft) removeDir(ctx context.Context, dir string) error {
	return d.beginDir(ctx, dir, nil /* keep */) // a folder without objects does not exist
}

func (d *bucketDraft) beginDir(ctx context.Context, dir string, keep []string) error {
	d.mu.Lock()
	names := slices.Collect(maps.Keys(d.mu.objects[dir]))
	d.mu.Unlock()
	for _, name := range names {
		if slices.Contains(keep, path.Base(name)) {
			continue
		}
		if err := d.remove(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// commit finishes the backup by writing its manifest, the list of its files. It first checks that
// all files are still there. Another writer deletes them if this process was suspended for
// markerLifetime.
func (d *bucketDraft) commit(ctx context.Context, m *Manifest) error {
	m.setRewrites(func(name string) int { return d.lastObject(name).rewrite })
	sizes, err := d.sizes(ctx, d.id+"/")
	if err != nil {
		return err
	}
	for _, f := range m.files() {
		key := f.pathIn(d.id)
		if size, ok := sizes[key]; !ok || size != f.Bytes {
			return fmt.Errorf("%s was deleted or changed during the backup; "+
				"check the bucket's lifecycle rules and run the backup again", d.Path(key))
		}
	}
	d.committing = true
	if err := m.write(ctx, d); err != nil {
		return err
	}
	d.deleteMarker(ctx) // a backup with a manifest is finished even with a marker
	return nil
}

// abort keeps the marker, because an upload that has failed here may still complete in the server.
// For the same reason it keeps the files once the manifest has been sent.
func (d *bucketDraft) abort(ctx context.Context) {
	if !d.committing {
		ctx, cancel := env.WithTimeout(context.WithoutCancel(ctx), d.env.Clock, abortTimeout)
		defer cancel()
		_ = d.deleteAll(ctx, d.id+"/")
	}
}

// stagedFile is a temporary file that is uploaded when it is complete.
type stagedFile struct {
	draft    *bucketDraft
	name     string
	file     env.File
	size     int64
	reserved int64 // of draft.tempSpace
}

func (f *stagedFile) Write(p []byte) (int, error) {
	n, err := f.file.WriteAt(p, f.size)
	f.size += int64(n)
	if err != nil {
		return n, f.draft.stagingError(err)
	}
	return n, nil
}

func (f *stagedFile) finish(ctx context.Context) error {
	defer f.discard()
	return f.draft.putOnce(ctx, f.draft.newKey(f.name), f.file, f.size)
}

// discard ignores errors: the content is not needed, and create has usually removed the file.
func (f *stagedFile) discard() {
	_ = f.file.Close()
	_ = f.draft.env.FS.Remove(f.file.Name())
	f.draft.tempSpace.Release(f.reserved)
}
