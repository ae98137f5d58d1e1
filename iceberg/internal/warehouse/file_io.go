package warehouse

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/redact"

	icebergio "github.com/apache/iceberg-go/io"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

const (
	metadataBytesMax = 1 << 30
	// wholeReadBytesMax is the size up to which a Parquet file is read in one request.
	wholeReadBytesMax = 1 << 20
	// storePatience outlasts a short throttle, and the second that Cloudflare R2 demands between two
	// writes of a key. After it, the table reports the outage and starts again.
	storePatience = 10 * time.Second
)

// fileIO gives iceberg-go the files below a root. Its interfaces have no context, so requests end only
// by the store's own timeout.
type fileIO struct {
	root  string // as the tables spell it, without a final slash
	store objectstore.Creator
	// keepsFiles is set if the catalog forbids deletions.
	keepsFiles bool
	// onRefusal receives each deletion that the store refuses. refusals.watch sets it.
	onRefusal func(error)
}

func openFiles(root string, options objectstore.Options) (*fileIO, error) {
	if !isBucket(root) && (options.Encryption != "" || options.KMSKey != "") {
		return nil, connector.Stopf("omit --encryption and --kms-key-id, which are for s3://",
			"the files in %s cannot be encrypted", redact.URL(root))
	}
	options.Patience = storePatience
	store, err := objectstore.Open(env.Real(), storeURL(root), options)
	if err != nil {
		return nil, connector.Stopf("correct --warehouse or the settings for its storage", "%v", err)
	}
	return &fileIO{root: strings.TrimRight(root, "/"), store: store.(objectstore.Creator)}, nil
}

// storeURL unifies the ways in which engines spell a location.
func storeURL(location string) string {
	if rest, ok := strings.CutPrefix(location, "s3a://"); ok {
		return "s3://" + rest
	}
	if rest, ok := strings.CutPrefix(location, "abfs://"); ok {
		return "abfss://" + rest
	}
	location = strings.TrimPrefix(location, "file:")
	if strings.Contains(location, "://") {
		return location
	}
	return "file:///" + strings.TrimLeft(location, "/")
}

func isBucket(location string) bool { return objectstore.BucketScheme(location) != "" }

func (f *fileIO) location(key string) string { return f.root + "/" + key }

func (f *fileIO) key(location string) (string, error) {
	key, ok := strings.CutPrefix(storeURL(location), storeURL(f.root)+"/")
	if !ok {
		return "", fmt.Errorf("the file %s is outside %s", location, f.root)
	}
	return key, nil
}

func (f *fileIO) ReadFile(location string) ([]byte, error) {
	key, err := f.key(location)
	if err != nil {
		return nil, err
	}
	return objectstore.ReadAll(context.Background(), f.store, key, metadataBytesMax)
}

func (f *fileIO) Open(location string) (icebergio.File, error) {
	key, err := f.key(location)
	if err != nil {
		return nil, err
	}
	size, err := f.store.Stat(context.Background(), key)
	if err != nil {
		return nil, err
	}
	var content io.ReaderAt = objectReader{f.store, key}
	isManifest := path.Ext(key) == ".avro" && size <= metadataBytesMax // which is read in small pieces
	if size <= wholeReadBytesMax || isManifest {
		data := make([]byte, size)
		if _, err := content.ReadAt(data, 0); err != nil {
			return nil, err
		}
		content = bytes.NewReader(data)
	}
	return inputFile{io.NewSectionReader(content, 0, size), key}, nil
}

func (f *fileIO) WriteFile(location string, data []byte) error {
	key, err := f.key(location)
	if err != nil {
		return err
	}
	return objectstore.PutBytes(context.Background(), f.store, key, data)
}

// Create keeps the file in memory until it is closed.
func (f *fileIO) Create(location string) (icebergio.FileWriter, error) {
	return &outputFile{files: f, location: location}, nil
}

func (f *fileIO) Remove(location string) error {
	key, err := f.key(location)
	if err != nil || f.keepsFiles {
		return err
	}
	err = f.store.Delete(context.Background(), key)
	if objectstore.IsRefused(err) {
		f.onRefusal(err)
		return nil
	}
	return err
}

// WalkDir visits only files.
func (f *fileIO) WalkDir(root string, visit fs.WalkDirFunc) error {
	prefix, err := f.key(strings.TrimRight(root, "/") + "/")
	if err != nil {
		return err
	}
	for object, err := range f.store.List(context.Background(), prefix) {
		if err == nil {
			err = visit(f.location(object.Key), fs.FileInfoToDirEntry(fileInfo{object}), nil /* err */)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type objectReader struct {
	store objectstore.Store
	key   string
}

func (r objectReader) ReadAt(p []byte, offset int64) (int, error) {
	if err := objectstore.ReadAt(context.Background(), r.store, r.key, p, offset); err != nil {
		return 0, err
	}
	return len(p), nil
}

type inputFile struct {
	*io.SectionReader
	key string
}

func (f inputFile) Close() error { return nil }

func (f inputFile) Stat() (fs.FileInfo, error) {
	return fileInfo{objectstore.Object{Key: f.key, Size: f.Size()}}, nil
}

type outputFile struct {
	bytes.Buffer
	files    *fileIO
	location string
}

func (f *outputFile) Close() error { return f.files.WriteFile(f.location, f.Bytes()) }

type fileInfo struct{ object objectstore.Object }

func (i fileInfo) Name() string       { return path.Base(i.object.Key) }
func (i fileInfo) Size() int64        { return i.object.Size }
func (i fileInfo) Mode() fs.FileMode  { return 0 }
func (i fileInfo) ModTime() time.Time { return i.object.Modified }
func (i fileInfo) IsDir() bool        { return false }
func (i fileInfo) Sys() any           { return nil }
