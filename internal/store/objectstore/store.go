// Package objectstore stores immutable objects in a directory, or in a bucket of S3, Google Cloud
// Storage or Azure Blob Storage.
//
// Store uses only the operations on which S3 servers agree. It has no conditional writes, no
// renames and no listing order, so a caller gives each object a unique key and records that key
// elsewhere. An object is written with a single request. A failed write therefore leaves either the
// whole object or nothing, and there are no incomplete multipart uploads to collect.
//
// Errors tell a missing object (ErrNotFound) from an outage (ErrUnavailable), from the state of one
// object (ErrArchived, ErrLocked), and from a missing feature or a wrong configuration
// (IsConfigError). One table assigns them to the responses of all clouds; see meanings. Package
// memstore has an in-memory Store that injects faults.
package objectstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"
)

// Store is a set of objects. Its methods are synchronous and safe for concurrent use.
//
// A key consists of elements that are separated by slashes. An element has 1 to 255 bytes and is
// neither "." nor "..". No key may be a folder of another key, as "a" is of "a/b".
type Store interface {
	// Put atomically and durably stores the first size bytes of r, at most MaxObjectBytes, and
	// replaces any object with that key. It may read r several times. After an error the object may
	// exist or appear later, but it is never incomplete.
	Put(ctx context.Context, key string, r io.ReaderAt, size int64) error
	// Get returns a reader of exactly length bytes at offset, which the caller must close. The
	// reader fails instead of ending early, and ctx also applies to it. Get returns ErrNotFound, or
	// ErrRange if the object ends before the range does.
	Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error)
	// Stat returns the size of an object in bytes, or ErrNotFound.
	Stat(ctx context.Context, key string) (size int64, err error)
	// Delete removes an object. It succeeds if the object does not exist.
	Delete(ctx context.Context, key string) error
	// List yields the objects whose keys begin with prefix, in no particular order. prefix is empty
	// or ends with a slash. An error ends the sequence. Objects that are written or deleted during
	// the iteration may or may not appear.
	List(ctx context.Context, prefix string) iter.Seq2[Object, error]
	// Close releases idle connections.
	Close()
}

// Digested is a source of Put that may know its checksum, and then is not read to compute it.
type Digested interface {
	// MD5 returns the MD5 of the bytes to store, or nil if it is unknown.
	MD5() []byte
}

// Creator is a Store with a conditional write. The stores of Open implement it.
type Creator interface {
	Store
	// Create is like Put, but returns ErrExists if the key has an object, which a retry within the
	// same call may have written. Some S3 servers ignore the condition, so a caller must test it.
	Create(ctx context.Context, key string, data []byte) error
}

// Object is an entry of a listing.
type Object struct {
	Key      string
	Size     int64 // bytes
	Modified time.Time
}

// MaxObjectBytes is the largest object that Amazon S3 accepts in one request.
const MaxObjectBytes = 5 << 30

var (
	// ErrNotFound means that the store works and does not have the object.
	ErrNotFound = errors.New("object not found")
	// ErrExists means that Create has found an object.
	ErrExists = errors.New("object exists")
	// ErrRange means that the object is shorter than a read expects.
	ErrRange = errors.New("object is too short")
	// ErrUnavailable means that the store did not respond or reported a temporary failure.
	ErrUnavailable = errors.New("object store is unavailable")

	// ErrArchived means that this object cannot be read until an operator restores it.
	ErrArchived = errors.New("object is archived")
	// ErrLocked means that this object cannot be replaced or deleted now.
	ErrLocked = errors.New("object is locked")

	// ErrUnsupported means that the server lacks a feature that the request needs.
	ErrUnsupported = errors.New("not supported by the server")
	// ErrCredentials means that there are no credentials, or that the server rejects them.
	ErrCredentials = errors.New("invalid credentials")
	// ErrNoBucket means that the bucket or the root directory does not exist.
	ErrNoBucket = errors.New("bucket does not exist")
	// ErrPermission means that the credentials do not allow the operation.
	ErrPermission = errors.New("permission denied")
	// ErrEndpoint means that a server responds, but is not the storage service of the bucket.
	ErrEndpoint = errors.New("wrong endpoint")
	// ErrWriteOptions means that the server rejects the encryption, the KMS key or the storage class.
	ErrWriteOptions = errors.New("unsupported write options")
)

// IsConfigError reports whether err persists until an operator changes the configuration of the
// broker or of the store.
func IsConfigError(err error) bool {
	return errors.Is(err, ErrCredentials) || errors.Is(err, ErrNoBucket) || errors.Is(err, ErrUnsupported) ||
		errors.Is(err, ErrPermission) || errors.Is(err, ErrEndpoint) || errors.Is(err, ErrWriteOptions)
}

// IsRefused reports whether err is one of the ways in which a working store refuses to replace or
// delete an object.
func IsRefused(err error) bool {
	return errors.Is(err, ErrLocked) || errors.Is(err, ErrPermission) || errors.Is(err, ErrUnsupported)
}

// PutBytes stores data as the object key.
func PutBytes(ctx context.Context, s Store, key string, data []byte) error {
	return s.Put(ctx, key, bytes.NewReader(data), int64(len(data)))
}

// ReadAt fills p with the bytes of an object at offset. It has the errors of Store.Get.
func ReadAt(ctx context.Context, s Store, key string, p []byte, offset int64) error {
	r, err := s.Get(ctx, key, offset, int64(len(p)))
	if err != nil {
		return err
	}
	defer r.Close() // it was only read
	_, err = io.ReadFull(r, p)
	return err
}

// ReadAll returns the content of an object. It fails if the object has more than limit bytes.
func ReadAll(ctx context.Context, s Store, key string, limit int64) ([]byte, error) {
	size, err := s.Stat(ctx, key)
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("object %s has %d bytes, more than the limit of %d", key, size, limit)
	}
	data := make([]byte, size)
	if err := ReadAt(ctx, s, key, data, 0); err != nil {
		return nil, err
	}
	return data, nil
}

// Check writes, reads, lists and deletes the object "probes/" + name, and returns the first error.
// Processes that share a store must use different names.
func Check(ctx context.Context, s Store, name string) error {
	const folder, content = "probes/", "Moldau writes and deletes this object to test its access.\n"
	key := folder + name
	// Read-only requests come first: a server may create a missing bucket for a write.
	for _, err := range s.List(ctx, folder) {
		if err != nil {
			return err
		}
		break
	}
	if err := PutBytes(ctx, s, key, []byte(content)); err != nil {
		return err
	}
	const offset = 7 // also tests range reads
	got := make([]byte, len(content)-offset)
	err := ReadAt(ctx, s, key, got, offset)
	if err == nil && string(got) != content[offset:] {
		err = fmt.Errorf("get %s: %w: the server returned other bytes than were written", key, ErrEndpoint)
	}
	if deleteErr := s.Delete(ctx, key); err == nil {
		err = deleteErr
	}
	return err
}
