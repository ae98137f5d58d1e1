package warehouse

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/apache/iceberg-go/catalog"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/redact"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// directory is a catalog without a service, in the layout of Iceberg's HadoopCatalog. A commit creates
// TABLE/metadata/vN.metadata.json if it is absent. Readers find N in version-hint.text.
//
// The hadoop catalog of iceberg-go is not atomic on S3.
type directory struct {
	files *fileIO
	refusals
	// written has the last writtenMetadata of each table, by name. Parsing it again would take a third
	// of the time of a small commit.
	written sync.Map
}

type writtenMetadata struct {
	encoded []byte
	parsed  table.Metadata
}

var metadataName = regexp.MustCompile(`/metadata/v(\d{1,18})(\.gz)?\.metadata\.json$`)

// OpenDirectory returns the warehouse at a path or in a bucket, after testing that it can commit there.
func OpenDirectory(ctx context.Context, location string, options ...Option) (Warehouse, error) {
	root, err := normalizeRoot(location)
	if err != nil {
		return nil, err
	}
	files, err := openFiles(root, applyOptions(objectstore.Options{}, options))
	if err != nil {
		return nil, err
	}
	d := &directory{files: files}
	if err := d.probe(ctx); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func normalizeRoot(location string) (string, error) {
	if parsed, err := objectstore.ParseURL(location); err == nil && parsed.Bucket == "" {
		location = parsed.Path // on Windows, without the slash before the drive
	}
	root := strings.TrimRight(strings.TrimPrefix(location, "file://"), "/")
	if !strings.Contains(root, "://") {
		if scheme := objectstore.BucketScheme(root); scheme != "" {
			return "", connector.Stopf("begin it with "+scheme+"//",
				"the warehouse %q is no valid URL", redact.URL(root))
		}
		absolute, err := filepath.Abs(root)
		if err != nil {
			return "", err
		}
		// iceberg-go takes the drive of a Windows path for a URL scheme, which it writes in lower case.
		drive := filepath.VolumeName(absolute)
		root = filepath.ToSlash(strings.ToLower(drive) + absolute[len(drive):])
	}
	// iceberg-go would escape such a path in the metadata, where readers take it literally.
	if u := (url.URL{Path: root}); u.EscapedPath() != root {
		return "", connector.Stopf("use a path with only ASCII letters, digits and ._-, which may be a symbolic link",
			"the warehouse %q has characters that a URL must escape", redact.URL(root))
	}
	return root, nil
}

// probe fails if the store rejects the condition of Create, as Backblaze B2 does, or ignores it, as
// Garage does.
func (d *directory) probe(ctx context.Context) error {
	const remedy = "use a REST catalog with --catalog"
	store := d.files.store
	key := ".probe-" + rand.Text()
	err := store.Create(ctx, key, []byte("first"))
	if err == nil {
		err = store.Create(ctx, key, []byte("second"))
		_ = store.Delete(ctx, key) // the store may forbid that
	}
	switch {
	case err == nil:
		return connector.Stopf(remedy,
			"the server of %s ignores If-None-Match, so two commits could overwrite each other", d.files.root)
	case errors.Is(err, objectstore.ErrUnsupported):
		return connector.Stopf(remedy,
			"the server of %s rejects If-None-Match, which commits need: %v", d.files.root, err)
	case errors.Is(err, objectstore.ErrExists):
		return nil
	}
	return err
}

func (d *directory) Close() error {
	d.files.store.Close()
	return nil
}

func (d *directory) Create(ctx context.Context, name string, definition Definition) error {
	// Maintenance would delete the files that the folder already has.
	for object, err := range d.files.store.List(ctx, name+"/") {
		if err != nil {
			return err
		}
		if _, _, err := d.findLatest(ctx, name); err == nil {
			return ErrConflict
		}
		return connector.Stopf("choose another folder with --topics TOPIC=TABLE",
			"the folder for the table has other files, such as %s", d.files.location(object.Key))
	}
	metadata, err := table.NewMetadata(definition.Schema, definition.Spec, table.UnsortedSortOrder,
		d.files.location(name), definition.Properties)
	if err != nil {
		return err
	}
	_, err = d.writeVersion(ctx, name, 1, metadata)
	return err
}

// Load also repairs the hint, which is stale after a crash within a commit.
func (d *directory) Load(ctx context.Context, name string) (*table.Table, error) {
	t, version, err := d.loadLatest(ctx, name)
	if err != nil {
		return nil, err
	}
	hint, err := d.files.ReadFile(d.files.location(hintKey(name)))
	if err != nil || string(hint) != strconv.Itoa(version) {
		err = d.writeHint(ctx, name, version)
	}
	return t, err
}

// LoadTable implements table.CatalogIO.
func (d *directory) LoadTable(ctx context.Context, id table.Identifier) (*table.Table, error) {
	return d.Load(ctx, id[0])
}

func (d *directory) loadLatest(ctx context.Context, name string) (_ *table.Table, version int, _ error) {
	version, key, err := d.findLatest(ctx, name)
	if err != nil {
		return nil, 0, err
	}
	files := d.watch(name, func(context.Context) (icebergio.IO, error) { return d.files, nil })
	if m := d.recall(name, key); m != nil {
		return table.New(table.Identifier{name}, m, d.files.location(key), files, d), version, nil
	}
	t, err := table.NewFromLocation(ctx, table.Identifier{name}, d.files.location(key), files, d)
	if err != nil {
		return nil, 0, err
	}
	if t.Location() != d.files.location(name) {
		return nil, 0, connector.Stopf("make the warehouse available at its first path, and use that",
			"the table in %s refers to its files as %s", d.files.location(name), t.Location())
	}
	return t, version, nil
}

// recall returns the metadata that this process has written last, if the file has that. Otherwise it
// returns nil.
func (d *directory) recall(name, key string) table.Metadata {
	if last, ok := d.written.Load(name); ok {
		written := last.(writtenMetadata)
		if found, err := d.files.ReadFile(d.files.location(key)); err == nil && bytes.Equal(found, written.encoded) {
			return written.parsed
		}
	}
	return nil
}

func (d *directory) findLatest(ctx context.Context, name string) (latest int, key string, _ error) {
	for object, err := range d.files.store.List(ctx, name+"/metadata/") {
		if err != nil {
			return 0, "", err
		}
		match := metadataName.FindStringSubmatch(object.Key)
		if match == nil {
			continue
		}
		if version, _ := strconv.Atoi(match[1]); version > latest {
			latest, key = version, object.Key
		}
	}
	if latest == 0 {
		return 0, "", catalog.ErrNoSuchTable
	}
	return latest, key, nil
}

// CommitTable implements table.CatalogIO.
func (d *directory) CommitTable(
	ctx context.Context, id table.Identifier, requirements []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	current, version, err := d.loadLatest(ctx, id[0])
	if err != nil {
		return nil, "", err
	}
	for _, requirement := range requirements {
		if err := requirement.Validate(current.Metadata()); err != nil {
			return nil, "", fmt.Errorf("%w: %v", ErrConflict, err)
		}
	}
	updated, err := table.UpdateTableMetadata(current.Metadata(), updates, current.MetadataLocation())
	if err != nil {
		return nil, "", err
	}
	location, err := d.writeVersion(ctx, id[0], version+1, updated)
	return updated, location, err
}

func (d *directory) writeVersion(ctx context.Context, name string, version int, m table.Metadata) (string, error) {
	encoded, err := json.Marshal(m)
	if err != nil {
		return "", err
	}
	key := fmt.Sprintf("%s/metadata/v%d.metadata.json", name, version)
	err = d.files.store.Create(ctx, key, encoded)
	if errors.Is(err, objectstore.ErrExists) {
		return "", ErrConflict
	}
	if err != nil {
		return "", err
	}
	d.written.Store(name, writtenMetadata{encoded: encoded, parsed: m})
	// Old versions are deleted, so a process that was frozen can create one again.
	latest, _, err := d.findLatest(ctx, name)
	if err != nil {
		return "", err
	}
	if latest != version {
		return "", ErrConflict
	}
	return d.files.location(key), d.writeHint(ctx, name, version)
}

func hintKey(name string) string { return name + "/metadata/version-hint.text" }

// writeHint writes again if it may have overwritten the hint of a later commit.
func (d *directory) writeHint(ctx context.Context, name string, version int) error {
	// Hadoop rejects the hint if it does not match the checksum that Spark has left beside it.
	// If that stays, Hadoop lists the versions instead.
	err := d.files.store.Delete(ctx, name+"/metadata/.version-hint.text.crc")
	if err != nil && !objectstore.IsRefused(err) {
		return err
	}
	for {
		if err := objectstore.PutBytes(ctx, d.files.store, hintKey(name), []byte(strconv.Itoa(version))); err != nil {
			return err
		}
		latest, _, err := d.findLatest(ctx, name)
		if err != nil || latest == version {
			return err
		}
		version = latest
	}
}
