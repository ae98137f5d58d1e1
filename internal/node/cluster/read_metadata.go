package cluster

import (
	"errors"
	"fmt"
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

// HasMetadata reports whether a log directory holds the metadata log.
func HasMetadata(fsys env.FS, dir string) bool {
	_, err := fsys.Stat(filepath.Join(dir, MetadataDir))
	return err == nil
}

// ReadMetadata returns the metadata image after the last entry of the metadata log in dir that is
// known to be committed. The node must be stopped. ReadMetadata modifies nothing.
//
// With several voters, the last entries may yet be overwritten by another leader. They are included
// only if a later entry or a clean shutdown shows that they are committed.
func ReadMetadata(fsys env.FS, dir string) (*metadata.Image, error) {
	path := filepath.Join(dir, MetadataDir)
	im, err := readMetadataLog(fsys, path)
	if err != nil {
		return nil, fmt.Errorf("read the metadata log %s: %w", path, err)
	}
	return im, nil
}

func readMetadataLog(fsys env.FS, path string) (*metadata.Image, error) {
	state, err := quorum.ViewState(fsys, filepath.Join(path, quorum.StateFile))
	if err != nil {
		return nil, err
	}
	r := logReader{image: metadata.Empty(), committed: state.Committed}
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
		if r.image, err = loadImage(quorum.Snapshot{End: c.End, Epoch: c.Epoch, Records: quorum.Records(c.Data)}); err != nil {
			return nil, fmt.Errorf("%s: %w", newest, err)
		}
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
		return fmt.Errorf("entries %d to %d are missing", r.end(), b.BaseOffset()-1)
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
