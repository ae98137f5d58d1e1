package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// maxReadAttempts bounds the attempts of ReadMetadata. A running broker may delete a checkpoint or
// a segment while it is being read.
const maxReadAttempts = 20

// errFilesChanged means that a read found an offset gap, because a file was deleted concurrently.
var errFilesChanged = errors.New("metadata log files changed during the read")

// HasMetadata reports whether a log directory holds the metadata log.
func HasMetadata(fsys env.FS, dir string) bool {
	_, err := fsys.Stat(filepath.Join(dir, MetadataDir))
	return err == nil
}

// ReadMetadata returns the metadata image after the last entry of the metadata log in dir. It
// modifies nothing, so a broker may be running on dir. upTo is a committed end offset that the
// broker has reported; it is an error if the log ends before it.
func ReadMetadata(fsys env.FS, dir string, upTo moldau.Offset) (im *metadata.Image, err error) {
	path := filepath.Join(dir, MetadataDir)
	for range maxReadAttempts {
		if im, err = readMetadataOnce(fsys, path); !errors.Is(err, errFilesChanged) && !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err == nil && im.Offset()+1 < upTo {
		err = fmt.Errorf("log ends at offset %d, but the broker reported %d", im.Offset()+1, upTo)
	}
	if err != nil {
		return nil, fmt.Errorf("read the metadata log %s: %w", path, err)
	}
	return im, nil
}

func readMetadataOnce(fsys env.FS, path string) (*metadata.Image, error) {
	im := metadata.Empty()
	entries, err := fsys.ReadDir(path)
	if err != nil {
		return nil, err
	}
	newest := ""
	for _, e := range entries {
		if quorum.IsCheckpointFile(e.Name()) {
			newest = e.Name() // sorted by name, which starts with the 20-digit end offset
		}
	}
	if newest != "" {
		c, err := quorum.ViewCheckpoint(fsys, filepath.Join(path, newest))
		if err != nil {
			return nil, err
		}
		recs, err := DecodeRecords(c.Data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", newest, err)
		}
		im, _ = im.Apply(c.End-1, c.Epoch, recs)
	}
	files, err := commitlog.LogFiles(fsys, path)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f commitlog.LogFile) bool { return f.Ext != commitlog.SegmentExt })
	for i, f := range files {
		if i+1 < len(files) && files[i+1].Base <= im.Offset()+1 {
			continue
		}
		if im, err = applySegment(fsys, filepath.Join(path, f.Name), im, i == len(files)-1); err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return im, nil
}

// applySegment applies the entries of a segment that follow im. The active segment may end in a
// partial write.
func applySegment(fsys env.FS, path string, im *metadata.Image, active bool) (*metadata.Image, error) {
	f, err := fsys.OpenRead(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() // read-only
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	_, err = commitlog.Walk(f, 0, size, func(_ int64, b record.Batch) error {
		switch next := im.Offset() + 1; {
		case b.BaseOffset() < next:
			return nil
		case b.BaseOffset() > next:
			return errFilesChanged
		}
		e, err := quorum.ViewEntry(b)
		if err != nil {
			return err
		}
		var recs []schema.Record
		if !e.Voters {
			if recs, err = DecodeRecords(e.Data); err != nil {
				return err
			}
		}
		im, _ = im.Apply(b.BaseOffset(), b.LeaderEpoch(), recs)
		return nil
	})
	if active && errors.Is(err, commitlog.ErrInvalidBatch) {
		err = nil
	}
	return im, err
}
