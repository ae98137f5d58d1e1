package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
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

// ReadMetadata returns the metadata image after the last entry of the metadata log in dir that is
// known to be committed. It modifies nothing, so a broker may be running on dir. upTo is a committed
// end offset that the broker has reported; it is an error if the log ends before it.
//
// With several voters, the last entries may yet be overwritten by another leader. They are included
// only if upTo, a later entry or a clean shutdown shows that they are committed.
func ReadMetadata(fsys env.FS, dir string, upTo moldau.Offset) (im *metadata.Image, err error) {
	path := filepath.Join(dir, MetadataDir)
	for range maxReadAttempts {
		if im, err = readMetadataOnce(fsys, path, upTo); !errors.Is(err, errFilesChanged) && !errors.Is(err, fs.ErrNotExist) {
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

func readMetadataOnce(fsys env.FS, path string, upTo moldau.Offset) (*metadata.Image, error) {
	state, err := quorum.ViewState(fsys, filepath.Join(path, quorum.StateFile))
	if err != nil {
		return nil, err
	}
	r := logReader{image: metadata.Empty(), committed: max(upTo, state.Committed)}
	if state.IsSoleVoter() {
		r.committed = math.MaxInt64
	}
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
		r.image, _ = r.image.Apply(c.End-1, c.Epoch, recs)
	}
	files, err := commitlog.LogFiles(fsys, path)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f commitlog.LogFile) bool { return f.Ext != commitlog.SegmentExt })
	for i, f := range files {
		if i+1 < len(files) && files[i+1].Base <= r.end() {
			continue
		}
		if err = r.readSegment(fsys, filepath.Join(path, f.Name), i == len(files)-1); err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return r.image, nil
}

// logReader applies the entries of a metadata log once they are known to be committed.
type logReader struct {
	image     *metadata.Image
	committed moldau.Offset
	pending   []pendingEntry // the entries that follow image
}

type pendingEntry struct {
	epoch   moldau.LeaderEpoch
	records []schema.Record
}

// end returns the offset of the next entry to read.
func (r *logReader) end() moldau.Offset { return r.image.Offset() + 1 + moldau.Offset(len(r.pending)) }

// readSegment reads the new entries of a segment. The active segment may end in a partial write.
func (r *logReader) readSegment(fsys env.FS, path string, active bool) error {
	f, err := fsys.OpenRead(path)
	if err != nil {
		return err
	}
	defer f.Close() // read-only
	size, err := f.Size()
	if err != nil {
		return err
	}
	_, err = commitlog.Walk(f, 0, size, func(_ int64, b record.Batch) error { return r.add(b) })
	if active && errors.Is(err, commitlog.ErrInvalidBatch) {
		return nil
	}
	return err
}

func (r *logReader) add(b record.Batch) error {
	switch {
	case b.BaseOffset() < r.end():
		return nil
	case b.BaseOffset() > r.end():
		return errFilesChanged
	}
	e, err := quorum.ViewEntry(b)
	if err != nil {
		return err
	}
	entry := pendingEntry{epoch: b.LeaderEpoch()}
	if !e.Voters {
		if entry.records, err = DecodeRecords(e.Data); err != nil {
			return err
		}
	}
	r.pending, r.committed = append(r.pending, entry), max(r.committed, e.Committed)
	for ; len(r.pending) > 0 && r.image.Offset()+1 < r.committed; r.pending = r.pending[1:] {
		r.image, _ = r.image.Apply(r.image.Offset()+1, r.pending[0].epoch, r.pending[0].records)
	}
	return nil
}
