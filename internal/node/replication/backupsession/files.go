package backupsession

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ReadBytesMax is the size of the pieces in which files are read.
const ReadBytesMax = 2 << 20

// ListFiles lists the log in dir. The log must belong to a stopped broker or be pinned, which keeps
// compaction and retention from changing its files. A log without a directory is empty. The result
// has no checkpointed offsets.
func ListFiles(fsys env.FS, dir string) (l backupctl.Listing, err error) {
	swapping, err := commitlog.HasSwapFile(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return l, nil
	case err != nil:
		return l, err
	case swapping:
		return l, fmt.Errorf("%s has an unfinished compaction; start the broker once to finish it", dir)
	}
	files, err := commitlog.LogFiles(fsys, dir)
	if err != nil {
		return l, err
	}
	for _, f := range files {
		file := backupctl.File{
			Name:       f.Name,
			Base:       f.Base,
			Bytes:      f.Info.Size(),
			ModifiedNs: f.Info.ModTime().UnixNano(),
		}
		switch f.Ext {
		case commitlog.SegmentExt:
			l.Segments = append(l.Segments, file)
		case commitlog.SnapshotExt:
			l.Snapshots = append(l.Snapshots, file)
		}
	}
	l.Corruption, err = commitlog.ReadCorruptionMarker(fsys, dir)
	return l, err
}

// ReadFile returns ReadBytesMax bytes from position on of a file of the log in dir, or fewer at the
// end of the file. It rejects the names of files that a backup does not contain. The result
// overwrites buf if that has the capacity.
func ReadFile(fsys env.FS, dir, name string, position int64, buf []byte) ([]byte, error) {
	if !isBackedUp(name) || position < 0 {
		return nil, fmt.Errorf("a backup cannot read byte %d of file %q", position, name)
	}
	f, err := fsys.OpenRead(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	defer f.Close() // read-only
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size <= position {
		return nil, nil
	}
	length := int(min(size-position, ReadBytesMax))
	b := slices.Grow(buf[:0], length)[:length]
	n, err := f.ReadAt(b, position)
	if errors.Is(err, io.EOF) { // a follower has truncated the end of its log
		err = nil
	}
	return b[:n], err
}

func isBackedUp(name string) bool {
	switch name {
	// These files hold the leader epochs, the topic ID and the description of a corruption.
	case commitlog.EpochsName, commitlog.TopicIDName, commitlog.CorruptionMarkerName:
		return true
	}
	base, _, ok := commitlog.BaseOf(name)
	if !ok {
		return false
	}
	isSegment := name == commitlog.FileName(base, commitlog.SegmentExt)
	isProducerSnapshot := name == commitlog.FileName(base, commitlog.SnapshotExt)
	return isSegment || isProducerSnapshot
}
