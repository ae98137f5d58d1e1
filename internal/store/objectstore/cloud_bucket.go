package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// cloudBackoff grows with each attempt. The pauses add up to more than the second that Google demands
// between two writes of one object.
const cloudBackoff = 400 * time.Millisecond

// cloudBucket is a Bucket in Google Cloud Storage or Azure Blob Storage. It checks the arguments,
// repeats requests and classifies their errors.
type cloudBucket struct {
	Location
	service      cloudService
	clock        env.Clock
	transport    *http.Transport
	hasSucceeded atomic.Bool // in any request
}

// cloudService makes one attempt at each operation. Names include the prefix of the store. If the
// server refuses a request, the error is a *rejection.
type cloudService interface {
	// upload returns nil only if the server has verified the MD5 checksum.
	upload(ctx context.Context, name string, body *io.SectionReader, checksum []byte, mustBeNew bool) error
	download(ctx context.Context, name string, offset, length int64) (rangeResponse, error)
	size(ctx context.Context, name string) (int64, error)
	remove(ctx context.Context, name string) error
	copy(ctx context.Context, from, to string) error
	// list returns the page that a token names. The names of folders end with a slash.
	list(ctx context.Context, prefix string, recursive bool, token string) (page []Object, next string, err error)
	describe() serviceDescription
}

// serviceDescription has the parts of error messages that differ between services.
type serviceDescription struct {
	host   string
	source string // of the credentials
	role   string // that allows all operations
}

func openCloudBucket(e env.Env, location Location, options Options) (*cloudBucket, error) {
	if options.Encryption != "" || options.KMSKey != "" || options.StorageClass != "" {
		return nil, fmt.Errorf("an encryption, a KMS key or a storage class can be set only for s3://; "+
			"for %s://, make it the default of the bucket or account", location.Scheme)
	}
	// Unlike a signature, a token of the machine's own identity is of use to any server that gets it.
	if options.Endpoint != "" && options.Credentials == (Credentials{}) {
		return nil, errors.New("an endpoint can be set only for s3://; " +
			"for an emulator, set STORAGE_EMULATOR_HOST or AZURE_STORAGE_CONNECTION_STRING")
	}
	timeout, err := options.timeout()
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(e, "" /* caBundle */, timeout)
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		Transport:     &stallTransport{next: transport, clock: e.Clock, timeout: timeout},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	b := &cloudBucket{Location: location, clock: e.Clock, transport: transport}
	login := &loginTransport{next: transport}
	if location.Scheme == schemeGoogle {
		b.service, err = newGoogleService(e.Clock, client, login, location, options)
	} else {
		b.service, err = newAzureService(e.Clock, client, login, location, options)
	}
	return b, err
}

// retry repeats a request that fails temporarily, and returns its classified error.
func (b *cloudBucket) retry(ctx context.Context, request func() error) error {
	for attempt := 1; ; attempt++ {
		err := b.classify(ctx, request())
		if err == nil {
			b.hasSucceeded.Store(true)
		}
		if !errors.Is(err, ErrUnavailable) || attempt == requestAttempts {
			return err
		}
		if env.Sleep(ctx, b.clock, time.Duration(attempt)*cloudBackoff) != nil {
			return b.classify(ctx, err)
		}
	}
}

func (b *cloudBucket) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	return b.wrap("put", key, b.put(ctx, key, r, size, false /* mustBeNew */))
}

func (b *cloudBucket) Create(ctx context.Context, key string, data []byte) error {
	return b.wrap("put", key, b.put(ctx, key, bytes.NewReader(data), int64(len(data)), true /* mustBeNew */))
}

func (b *cloudBucket) put(ctx context.Context, key string, r io.ReaderAt, size int64, mustBeNew bool) error {
	if err := checkPut(key, size); err != nil {
		return err
	}
	checksum, err := computeMD5(ctx, r, size)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	return b.retry(ctx, func() error {
		body := io.NewSectionReader(cancelingReader{ctx, cancel, r}, 0, size)
		return b.service.upload(ctx, b.Path+key, body, checksum, mustBeNew)
	})
}

func (b *cloudBucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	if err := checkGet(key, offset, length); err != nil {
		return nil, b.wrap("get", key, err)
	}
	if length == 0 { // HTTP has no empty ranges
		size, err := b.Stat(ctx, key)
		if err = cmp.Or(err, b.wrap("get", key, checkRange(offset, 0, size))); err != nil {
			return nil, err
		}
		return http.NoBody, nil
	}
	var response rangeResponse
	err := b.retry(ctx, func() (err error) {
		response, err = b.service.download(ctx, b.Path+key, offset, length)
		return err
	})
	if err != nil {
		return nil, b.wrap("get", key, err)
	}
	r, _, err := response.open(offset, length, func(err error) error {
		return b.wrap("get", key, b.classify(ctx, err))
	})
	return r, b.wrap("get", key, err)
}

func (b *cloudBucket) Stat(ctx context.Context, key string) (size int64, err error) {
	if err := checkKey(key); err != nil {
		return 0, b.wrap("stat", key, err)
	}
	err = b.retry(ctx, func() (err error) {
		size, err = b.service.size(ctx, b.Path+key)
		return err
	})
	return size, b.wrap("stat", key, err)
}

func (b *cloudBucket) Delete(ctx context.Context, key string) error {
	if err := checkKey(key); err != nil {
		return b.wrap("delete", key, err)
	}
	err := b.retry(ctx, func() error { return b.service.remove(ctx, b.Path+key) })
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return b.wrap("delete", key, err)
}

func (b *cloudBucket) Copy(ctx context.Context, from, to string) error {
	if err := errors.Join(checkKey(from), checkKey(to)); err != nil {
		return b.wrap("copy", from, err)
	}
	return b.wrap("copy", from, b.retry(ctx, func() error { return b.service.copy(ctx, b.Path+from, b.Path+to) }))
}

func (b *cloudBucket) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return listObjects(ctx, b.list, prefix)
}

func (b *cloudBucket) Folders(ctx context.Context) ([]string, error) { return listFolders(ctx, b.list) }

func (b *cloudBucket) list(ctx context.Context, prefix string, recursive bool, visit func(Object) bool) error {
	if err := checkPrefix(prefix); err != nil {
		return b.wrap("list", prefix, err)
	}
	var token, next string
	for {
		var page []Object
		err := b.retry(ctx, func() (err error) {
			page, next, err = b.service.list(ctx, b.Path+prefix, recursive, token)
			return err
		})
		if err != nil {
			return b.wrap("list", prefix, err)
		}
		for _, object := range page {
			object.Key = strings.TrimPrefix(object.Key, b.Path)
			if !visit(object) {
				return nil
			}
		}
		if next == "" { // an empty page need not be the last
			return nil
		}
		token = next
	}
}

func (b *cloudBucket) Close() { b.transport.CloseIdleConnections() }
