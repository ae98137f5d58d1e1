package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// HasMetadata reports whether a log directory holds the metadata log. It is false if the directory
// cannot be read.
func HasMetadata(fsys env.FS, dir string) bool {
	_, err := fsys.Stat(filepath.Join(dir, MetadataDir))
	return err == nil
}

// LocalCopy is the content of a stopped node's metadata log.
type LocalCopy struct {
	// Image is the metadata after the last entry.
	Image *metadata.Image
	// Unconfirmed is the number of last entries that are not known to be committed. Another leader
	// may have overwritten them, but they may as well have been acknowledged.
	Unconfirmed int64
	// ChangedAt is when the node wrote the last entry, by its own clock.
	ChangedAt time.Time
	// Voters is the voter set that the node stored last: that of quorum-state, which it rewrites
	// whenever it applies a change of the voters, or else that of the newest checkpoint. A change
	// that is in the log but was not applied does not count.
	Voters []formation.Replica
}

// End returns the end of the log.
func (c *LocalCopy) End() formation.LogEnd {
	return formation.LogEnd{Offset: c.Image.Offset() + 1, Epoch: c.Image.Epoch()}
}

// ReadMetadata reads the metadata log in dir. The node must be stopped. ReadMetadata modifies nothing,
// and does without quorum-state if that is unreadable.
func ReadMetadata(fsys env.FS, dir string) (*LocalCopy, error) {
	if err := CheckStoredLevel(fsys, dir); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, MetadataDir)
	r := logReader{image: metadata.Empty()}
	state, err := quorum.ViewState(fsys, filepath.Join(path, quorum.StateFile))
	if err == nil {
		r.committed = state.Committed
		r.voters = state.Voters
	}
	if err := r.read(fsys, path); err != nil {
		return nil, fmt.Errorf("read the metadata log %s: %w", path, err)
	}
	c := &LocalCopy{Image: r.image, ChangedAt: r.changedAt}
	if !state.IsSoleVoter() { // nobody can have overwritten the entries of the only voter
		c.Unconfirmed = int64(max(r.end()-r.committed, 0))
	}
	for _, v := range r.voters {
		c.Voters = append(c.Voters, formation.Replica(v))
	}
	return c, nil
}

// CheckStoredLevel returns an error if the metadata log in dir has a level of moldau.version that this
// release lacks. It modifies nothing.
func CheckStoredLevel(fsys env.FS, dir string) error {
	r := logReader{image: metadata.Empty(), onlyLevels: true}
	// A level precedes the records that need it, which may be unreadable. Opening the log deals with
	// missing and corrupt files.
	_ = r.read(fsys, filepath.Join(dir, MetadataDir))
	if err := controller.CheckSupported(r.image); err != nil {
		return fmt.Errorf("cannot use the directory %s: %w", dir, err)
	}
	return nil
}

// logReader applies the entries of a metadata log.
type logReader struct {
	image     *metadata.Image
	committed moldau.Offset // all lower offsets are known to be committed
	changedAt time.Time     // the time of the last batch read, or else of the checkpoint file
	voters    []quorum.Voter
	// onlyLevels leaves all but the feature levels out of the image, which is faster.
	onlyLevels bool
}

// end returns the offset of the next entry to read.
func (r *logReader) end() moldau.Offset { return r.image.Offset() + 1 }

// read reads the newest checkpoint in path and the entries after it.
func (r *logReader) read(fsys env.FS, path string) error {
	entries, err := fsys.ReadDir(path)
	if err != nil {
		return err
	}
	newest := ""
	for _, e := range entries {
		if quorum.IsCheckpointFile(e.Name()) {
			newest = e.Name() // sorted by name, which starts with the 20-digit end offset
		}
	}
	if newest != "" {
		if err := r.readCheckpoint(fsys, filepath.Join(path, newest)); err != nil {
			return fmt.Errorf("%s: %w", newest, err)
		}
	}
	files, err := commitlog.LogFiles(fsys, path)
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(f commitlog.LogFile) bool { return f.Ext != commitlog.SegmentExt })
	for i, f := range files {
		if i+1 < len(files) && files[i+1].Base <= r.end() {
			continue // the checkpoint covers the whole segment
		}
		isActive := i == len(files)-1
		if err := r.readSegment(fsys, filepath.Join(path, f.Name), f.Base, isActive); err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return nil
}

func (r *logReader) readCheckpoint(fsys env.FS, path string) error {
	c, err := quorum.ViewCheckpoint(fsys, path)
	if err != nil {
		return err
	}
	info, err := fsys.Stat(path)
	if err != nil {
		return err
	}
	r.changedAt = info.ModTime()
	r.committed = max(r.committed, c.End)
	if r.voters == nil {
		r.voters = c.Voters
	}
	if r.onlyLevels {
		r.image, _ = r.image.Apply(c.End-1, c.Epoch, leadingLevels(c.Data))
		return nil
	}
	r.image, err = loadImage(quorum.Snapshot{End: c.End, Epoch: c.Epoch, Records: quorum.Records(c.Data)})
	return err
}

// readSegment reads the new entries of a segment. The active segment may end in a partial write.
func (r *logReader) readSegment(fsys env.FS, path string, base moldau.Offset, active bool) error {
	f, err := fsys.OpenRead(path)
	if err != nil {
		return err
	}
	defer f.Close() // read-only
	size, err := f.Size()
	if err != nil {
		return err
	}
	next := base // the offset that the walk has reached, which may be below the checkpoint's end
	add := func(_ int64, b record.Batch) error {
		next = b.LastOffset() + 1
		return r.add(b)
	}
	// As at startup, only the headers of the entries that the checkpoint covers must be valid.
	from, err := skipBatchesBelow(f, size, base, r.end())
	if err != nil {
		return err
	}
	stoppedAt, err := commitlog.Walk(f, from, size, add)
	if from > 0 && errors.Is(err, commitlog.ErrInvalidBatch) {
		// The real fault may be a wrong size in a skipped batch, which only its CRC reveals.
		next = base
		stoppedAt, err = commitlog.Walk(f, 0 /* pos */, size, add)
	}
	if !active || !errors.Is(err, commitlog.ErrInvalidBatch) {
		return err
	}
	// As at startup, the invalid data is no partial write if a later entry shows that it was synced.
	isTorn, inspectErr := new(commitlog.Inspector).IsTornWrite(f,
		commitlog.SegmentFile{Base: base, Path: path, Size: size},
		commitlog.CorruptRange{From: stoppedAt, Offset: next, Epoch: ident.NoEpoch},
		commitlog.RangeContext{
			ShutdownKind: commitlog.ShutdownRebooted, // which can tear the most
			LastSegment:  true,
			LastRange:    true,
			DurableAt:    quorum.DurableAt,
		})
	if isTorn || inspectErr != nil {
		return inspectErr
	}
	return fmt.Errorf("%w. The corrupt entries may be committed. Use another node's metadata, restore the file from "+
		"a backup, or discard them and all later entries with: moldau log repair %s --truncate --apply",
		err, humanize.ShellWord(filepath.Dir(path)))
}

// skipBatchesBelow returns the position of the first batch in a segment that reaches offset end or
// whose header does not continue the segment. It reads only the headers.
func skipBatchesBelow(f env.File, size int64, base, end moldau.Offset) (int64, error) {
	h := make(record.Batch, record.HeaderLen)
	pos := int64(0)
	for next := base; size-pos > record.HeaderLen; next = h.LastOffset() + 1 {
		if _, err := f.ReadAt(h, pos); err != nil {
			return 0, err
		}
		isCovered := h.BaseOffset() == next && h.LastOffset() < end
		fits := h.Size() >= record.HeaderLen && int64(h.Size()) <= size-pos
		if !isCovered || !fits {
			break
		}
		pos += int64(h.Size())
	}
	return pos, nil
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
	var recs []staterecord.Record
	switch {
	case e.Voters: // an entry that changes the voter set has no metadata records
	case r.onlyLevels:
		recs = leadingLevels(e.Data)
	default:
		if recs, err = DecodeRecords(e.Data); err != nil {
			return err
		}
	}
	r.image, _ = r.image.Apply(r.end(), b.LeaderEpoch(), recs) // the delta is not needed
	r.committed = max(r.committed, e.Committed)
	r.changedAt = time.UnixMilli(int64(b.MaxTimestamp()))
	return nil
}

// ReadSurvivor describes a node from which a cluster is recovered after the loss of its quorum. It
// lists the logs in the formatted directories of the stopped node, whose metadata is im.
// If two directories have a log of the same name, the one with the topic's current ID counts.
func ReadSurvivor(id ident.BrokerID, im *metadata.Image, dirs []*logdir.Directory) (*formation.Survivor, error) {
	s := &formation.Survivor{ID: id, Image: im, Logs: make(map[moldau.TopicPartition]formation.LocalLog)}
	for _, d := range dirs {
		identity, _ := d.Identity()
		s.Directories = append(s.Directories, identity.DirectoryID)
		partitions, err := d.Partitions()
		if err != nil {
			return nil, err
		}
		for _, p := range partitions {
			topic := im.Topic(p.Partition.Topic)
			_, duplicate := s.Logs[p.Partition]
			if !duplicate || (topic != nil && topic.ID == p.TopicID) {
				s.Logs[p.Partition] = formation.LocalLog{TopicID: p.TopicID, Directory: identity.DirectoryID}
			}
		}
	}
	return s, nil
}
