package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Repository holds backups in a directory or in a bucket. Both have the same layout, with one
// folder per backup. The names of files are relative to the repository and use slashes.
type Repository interface {
	// Path returns the path or URL of a file for messages, or that of the repository for "".
	Path(name string) string
	// Close releases the repository's connections.
	Close()

	// list returns the IDs of the finished backups in any order; see List.
	list(ctx context.Context) ([]string, error)
	// open returns the content and the size of a file, or fs.ErrNotExist.
	open(ctx context.Context, name string) (io.ReadCloser, int64, error)
	// prepare readies the repository for new backups of a broker with the given log directories.
	// The caller calls release when it has finished writing.
	prepare(ctx context.Context, logDirs []string) (release func(), err error)
	// begin deletes abandoned drafts. It then starts one with the given ID or, if another writer
	// uses that, with a later one. It returns the ID that it has used.
	begin(ctx context.Context, id string) (draft, string, error)
}

// draft is a backup that is being written, and that List ignores until it is committed. Names are
// relative to the backup, and a dir is the folder of one partition. Different files and dirs may be
// written concurrently.
type draft interface {
	// beginDir creates dir, or removes the files in it whose base names are not in keep.
	beginDir(ctx context.Context, dir string, keep []string) error
	// create starts a file of about size bytes. It may wait until other files have ended.
	create(ctx context.Context, name string, size int64) (draftFile, error)
	// reuse adds a file of the backup id without transferring it. It returns false if that file is
	// missing or has the wrong size, or if the repository cannot share it.
	reuse(ctx context.Context, id string, f File) bool
	// finishDir makes the files in dir durable.
	finishDir(dir string) error
	// removeDir removes dir, which need not exist.
	removeDir(ctx context.Context, dir string) error
	// commit writes the manifest, which lists the files, and finishes the backup.
	commit(ctx context.Context, m *Manifest) error
	// abort removes the files. It ignores errors, because a later backup tries again.
	abort(ctx context.Context)
}

// draftFile is a file of a draft. The caller ends it with either finish or discard.
type draftFile interface {
	io.Writer
	finish(ctx context.Context) error
	discard()
}

// RepositoryOptions apply to a repository in a bucket.
type RepositoryOptions struct {
	objectstore.Options
	// TempDir holds the files of a new backup until they are uploaded: up to 1 GiB, or one larger file.
	TempDir string
}

// OpenRepository returns the repository at location, which is a directory, "file:///path" or
// the URL of a bucket. It does not access the repository.
func OpenRepository(e env.Env, location string, o RepositoryOptions) (Repository, error) {
	if !strings.Contains(location, "://") && objectstore.BucketScheme(location) == "" {
		return directory{e.FS, location}, nil
	}
	parsed, err := objectstore.ParseURL(location)
	if err != nil {
		return nil, err
	}
	if parsed.Bucket == "" {
		return directory{e.FS, parsed.Path}, nil
	}
	o.Patience = objectstore.CommandPatience
	store, err := objectstore.OpenBucket(e, parsed, o.Options)
	if err != nil {
		return nil, err
	}
	return &bucket{
		env:       e,
		store:     store,
		url:       strings.TrimRight(location, "/"),
		tempDir:   o.TempDir,
		tempBytes: 1 << 30, // the default size of a segment
	}, nil
}

// readFile returns the content of a file that has at most limit bytes.
func readFile(ctx context.Context, repo Repository, name string, limit int64) ([]byte, error) {
	in, size, err := repo.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer in.Close() // read-only
	if size > limit {
		return nil, fmt.Errorf("%s has more than %d bytes", repo.Path(name), limit)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(in, b); err != nil {
		return nil, fmt.Errorf("read %s: %w", repo.Path(name), err)
	}
	return b, nil
}

// writeFile adds a file to a draft and returns its entry for the manifest.
func writeFile(ctx context.Context, d draft, name string, content []byte) (File, error) {
	out, err := d.create(ctx, name, int64(len(content)))
	if err != nil {
		return File{}, err
	}
	if _, err := out.Write(content); err != nil {
		out.discard()
		return File{}, err
	}
	return File{Name: name, Bytes: int64(len(content)), SHA256: sha256Hex(content)}, out.finish(ctx)
}

// isUnreachable reports whether err concerns access to a whole bucket, and not the file that was
// read.
func isUnreachable(err error) bool {
	return errors.Is(err, objectstore.ErrUnavailable) || objectstore.IsConfigError(err)
}

// idLayout is the time format of the IDs that Create assigns.
const idLayout = "20060102T150405Z"

// isTimestampID reports whether id has the form that Create assigns, which sorts by age.
func isTimestampID(id string) bool {
	stem, count, hasCount := strings.Cut(id, "-")
	_, err := time.Parse(idLayout, stem)
	isThreeDigits := len(count) == 3 && strings.Trim(count, "0123456789") == ""
	return err == nil && (!hasCount || isThreeDigits)
}

// List returns the IDs of the finished backups in a repository: first those that an operator has
// renamed, and then the others, oldest first. It includes a backup that has lost its manifest, so
// that an older one is not mistaken for the newest.
func List(ctx context.Context, repo Repository) ([]string, error) {
	ids, err := repo.list(ctx)
	if err != nil {
		return nil, err
	}
	var renamed, timestamps []string
	for _, id := range ids {
		if isTimestampID(id) {
			timestamps = append(timestamps, id)
		} else {
			renamed = append(renamed, id)
		}
	}
	slices.Sort(renamed)
	slices.Sort(timestamps)
	return append(renamed, timestamps...), nil
}

// ReadManifestOrNewest reads the manifest of backup id. An empty id means the last one of List.
func ReadManifestOrNewest(ctx context.Context, repo Repository, id string) (*Manifest, error) {
	if id == "" {
		ids, err := List(ctx, repo)
		if err != nil {
			return nil, err
		}
		if len(ids) == 0 {
			return nil, fmt.Errorf("%s contains no complete backup; specify the repository, "+
				"which has one directory per backup", repo.Path(""))
		}
		id = ids[len(ids)-1]
	}
	return ReadManifest(ctx, repo, id)
}

// nextID returns an ID that sorts after id: 20261127T110000Z, 20261127T110000Z-002, -003.
func nextID(id string) string {
	stem, n, found := strings.Cut(id, "-")
	count := 2
	if found {
		_, _ = fmt.Sscanf(n, "%d", &count) // an unparsable suffix leaves count at 2
		count++
	}
	return fmt.Sprintf("%s-%03d", stem, count)
}
