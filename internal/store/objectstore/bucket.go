package objectstore

import (
	"context"
	"crypto/md5"
	"errors"
	"io"
	"iter"
	"strings"
)

// Bucket is a Store in S3, Google Cloud Storage or Azure Blob Storage.
type Bucket interface {
	Creator
	// Copy copies an object within the server, without transferring its content. On Azure, the target
	// may be incomplete until Copy has succeeded.
	Copy(ctx context.Context, from, to string) error
	// Folders returns the first elements of the keys that have several, in no particular order. It may
	// include a folder whose objects have all been deleted.
	Folders(ctx context.Context) ([]string, error)
}

// requestAttempts is how often a request is sent before its temporary failure is returned. The
// attempts are less than a second apart; WithPatience or the caller handles longer outages.
const requestAttempts = 3

var errUnconfirmed = errors.New("the response does not confirm the content of the object")

// A listFunc calls visit for each entry below prefix until it returns false.
type listFunc func(ctx context.Context, prefix string, recursive bool, visit func(Object) bool) error

func listObjects(ctx context.Context, list listFunc, prefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		err := list(ctx, prefix, true /* recursive */, func(o Object) bool { return o.isFolder() || yield(o, nil) })
		if err != nil {
			yield(Object{}, err)
		}
	}
}

func listFolders(ctx context.Context, list listFunc) (names []string, err error) {
	err = list(ctx, "" /* prefix */, false /* recursive */, func(o Object) bool {
		if o.isFolder() && o.Key != "" {
			names = append(names, strings.TrimSuffix(o.Key, "/"))
		}
		return true
	})
	return names, err
}

// isFolder reports whether an entry of a listing represents a folder, which may be the root.
func (o Object) isFolder() bool { return o.Key == "" || strings.HasSuffix(o.Key, "/") }

func computeMD5(ctx context.Context, r io.ReaderAt, size int64) ([]byte, error) {
	if d, ok := r.(Digested); ok && d.MD5() != nil {
		return d.MD5(), nil
	}
	hash := md5.New()
	_, err := io.Copy(hash, newRangeReader(ctx, r, 0, size))
	return hash.Sum(nil), err
}

// cancelingReader cancels a Put whose source fails. The client would otherwise retry the request
// and report a network error.
type cancelingReader struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	source io.ReaderAt
}

func (r cancelingReader) ReadAt(p []byte, offset int64) (int, error) {
	n, err := newRangeReader(r.ctx, r.source, offset, int64(len(p))).Read(p)
	if err != nil && len(p) > 0 {
		r.cancel(err)
	}
	return n, err
}
