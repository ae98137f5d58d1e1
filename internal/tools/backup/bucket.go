package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// bucket is a Repository in a bucket, with one object per file. Each backup is a folder that is
// named after its ID, and its manifest lists its files.
//
// A bucket has no locks and no renames. A backup is finished once its manifest exists. Until then a
// marker object reserves its ID, and distinguishes this draft from a backup that has lost its
// manifest. Backups share no objects, so several may be written at once, and an operator or a
// lifecycle rule can delete any of them. No object is overwritten, and no deletion must succeed, so
// the bucket may have a retention policy.
type bucket struct {
	env       env.Env
	store     objectstore.Bucket // it outlasts short outages
	url       string             // without a final slash
	tempDir   string             // holds each file until it is uploaded
	tempBytes int64              // limits the files in tempDir together, unless there is only one
}

func (b *bucket) Path(name string) string { return strings.TrimSuffix(b.url+"/"+name, "/") }

func (b *bucket) Close() { b.store.Close() }

func (b *bucket) list(ctx context.Context) (ids []string, err error) {
	folders, err := b.store.Folders(ctx)
	if err != nil {
		return nil, err
	}
	isListed := make([]bool, len(folders))
	err = b.env.Parallel("backup list", len(folders), parallelReuses, func(i int) (err error) {
		isListed[i], err = b.hasManifest(ctx, folders[i])
		// A backup that has lost its manifest is listed too, so that an older one is not mistaken
		// for the newest.
		if err == nil && !isListed[i] && isTimestampID(folders[i]) {
			isListed[i], err = b.hasLostManifest(ctx, folders[i])
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for i, id := range folders {
		if isListed[i] {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

func (b *bucket) hasManifest(ctx context.Context, id string) (bool, error) {
	key := path.Join(id, manifestName)
	_, err := b.store.Stat(ctx, key)
	switch {
	case errors.Is(err, objectstore.ErrNotFound):
		return false, nil
	case err == nil, errors.Is(err, objectstore.ErrArchived):
		return true, nil
	case errors.Is(err, objectstore.ErrUnavailable):
		return false, err
	}
	// Only this backup may be unreadable, as after the deletion of its KMS key. A listing needs no key.
	sizes, err := b.sizes(ctx, id+"/")
	_, exists := sizes[key]
	return exists, err
}

// hasLostManifest reports whether a backup without a manifest has files and is not a draft.
func (b *bucket) hasLostManifest(ctx context.Context, id string) (bool, error) {
	// The marker of a draft is an object below this prefix.
	isDraft, err := b.hasObjects(ctx, markerPrefix+id+"/")
	if err != nil {
		return false, err
	}
	if isDraft {
		return false, nil
	}
	return b.hasObjects(ctx, id+"/")
}

func (b *bucket) hasObjects(ctx context.Context, prefix string) (bool, error) {
	n, err := b.count(ctx, prefix, 1 /* limit */)
	return n > 0, err
}

// count returns the number of objects below prefix, up to limit.
func (b *bucket) count(ctx context.Context, prefix string, limit int) (n int, err error) {
	for _, err := range b.store.List(ctx, prefix) {
		if err != nil {
			return 0, err
		}
		n++
		if n == limit {
			break
		}
	}
	return n, nil
}

// sizes returns the size of each object below prefix, by key.
func (b *bucket) sizes(ctx context.Context, prefix string) (map[string]int64, error) {
	sizes := make(map[string]int64)
	for object, err := range b.store.List(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		sizes[object.Key] = object.Size
	}
	return sizes, nil
}

// deleteAll deletes the objects below prefix.
func (b *bucket) deleteAll(ctx context.Context, prefix string) error {
	for object, err := range b.store.List(ctx, prefix) {
		if err == nil {
			err = b.store.Delete(ctx, object.Key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// prepare reports a wrong bucket or wrong credentials before the brokers are asked for a snapshot.
func (b *bucket) prepare(ctx context.Context, _ []string) (release func(), err error) {
	_, err = b.hasObjects(ctx, markerPrefix)
	return func() {}, err
}

func (b *bucket) open(ctx context.Context, name string) (r io.ReadCloser, size int64, err error) {
	size, err = b.store.Stat(ctx, name)
	if err == nil {
		r, err = b.store.Get(ctx, name, 0 /* offset */, size)
	}
	if errors.Is(err, objectstore.ErrNotFound) {
		err = fmt.Errorf("%s: %w", b.Path(name), fs.ErrNotExist)
	}
	return r, size, err
}
