package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// segmentSet is a point-in-time view of a log. Its segment files are open, so later compaction or
// retention cannot affect them.
type segmentSet struct {
	segments, snapshots []commitlog.LogFile
	files               []env.File // parallel to segments
	hasLaterSegments    bool       // the log has more segments past the backup's end offset
}

func (h *segmentSet) release() {
	for _, f := range h.files {
		_ = f.Close() // read-only
	}
}

// openSegments opens the log's segments. It lists them before and after, and returns errChanged if
// the listings differ. The caller must release the result even on error.
func (l *logCopy) openSegments() (h segmentSet, err error) {
	h.segments, h.snapshots, h.hasLaterSegments, err = l.listFiles()
	for _, f := range h.segments {
		if err != nil {
			break
		}
		var file env.File
		if file, err = l.t.fsys.OpenRead(filepath.Join(l.from, f.Name)); err == nil {
			h.files = append(h.files, file)
		}
	}
	if env.TooManyFiles(err) {
		return h, fmt.Errorf("cannot open all %d segments at once; raise the open file limit (ulimit -n): %w", len(h.segments), err)
	}
	if err != nil {
		return h, err
	}
	again, _, _, err := l.listFiles()
	if err == nil && !h.matches(again) {
		err = errChanged
	}
	return h, err
}

// matches reports whether now lists the same segments as h. Only the active segment may have grown.
func (h *segmentSet) matches(now []commitlog.LogFile) bool {
	if len(now) != len(h.segments) {
		return false
	}
	for i, a := range h.segments {
		b, active := now[i], i == len(now)-1 && !h.hasLaterSegments
		if a.Base != b.Base || !active && (a.Info.Size() != b.Info.Size() || !a.Info.ModTime().Equal(b.Info.ModTime())) {
			return false
		}
	}
	return true
}

// listFiles returns the segments and producer snapshots whose base offset is at most the backup's
// end offset. later reports whether more segments follow. It returns errChanged during a compaction
// swap, when neither the new segment nor the ones it replaces have their regular names.
func (l *logCopy) listFiles() (segments, snapshots []commitlog.LogFile, later bool, err error) {
	swapping, err := commitlog.HasSwapFile(l.t.fsys, l.from)
	if err == nil && swapping {
		err = errChanged
	}
	if err != nil {
		return nil, nil, false, err
	}
	files, err := commitlog.LogFiles(l.t.fsys, l.from)
	if err != nil {
		return nil, nil, false, err
	}
	for _, f := range files {
		switch {
		case f.Base > l.p.End:
			later = later || f.Ext == commitlog.SegmentExt
		case f.Ext == commitlog.SegmentExt:
			segments = append(segments, f)
		case f.Ext == commitlog.SnapshotExt:
			snapshots = append(snapshots, f)
		}
	}
	return segments, snapshots, later, nil
}

// preopenCompactedLogs opens the segments of all compacted logs as soon as their end offsets are
// known. Opening a log only when it is copied could lose a key:
//  1. The backup learns that the log ends at offset 100, and copies other logs for an hour.
//  2. A producer overwrites the key of offset 7 at offset 101, and compaction removes offset 7.
//  3. The backup copies the records below offset 100, which no longer contain the key.
func (t *creator) preopenCompactedLogs(ctx context.Context) error {
	for topic := range t.image.Topics() {
		policy := t.image.Config(metadata.Resource{Type: schema.TopicResource, Name: topic.Name})["cleanup.policy"]
		for i := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			end, live := t.live.Ends[tp]
			compacted := strings.Contains(policy, "compact") || t.firstDirty[tp] > 0 // the broker's default policy is unknown here
			if !live || !compacted || t.partitionDirs[tp].Dir == "" {
				continue
			}
			l := logCopy{t: t, tp: tp, from: t.partitionDirs[tp].Dir, p: Partition{End: end}}
			if err := l.preopen(ctx); env.TooManyFiles(err) { // other errors are reported when the log is copied
				return fmt.Errorf("can open only %d compacted partitions at once; raise the open file limit (ulimit -n): %w", len(t.preopened), err)
			}
		}
	}
	return ctx.Err()
}

// preopen opens the segments, retrying if they change, and keeps them until the log is copied.
func (l *logCopy) preopen(ctx context.Context) error {
	for try := range copyAttemptsMax - 1 {
		h, err := l.openSegments()
		if err == nil {
			l.t.preopened[l.tp] = h
			return nil
		}
		h.release()
		if !errors.Is(err, errChanged) && !errors.Is(err, fs.ErrNotExist) || l.checkSameTopic() != nil {
			return err
		}
		if err := env.Sleep(ctx, l.t.o.Env.Clock, initialBackoff<<try); err != nil {
			return err
		}
	}
	return errChanged
}

// acquireSegments takes over the preopened segments if there are any, and otherwise opens them.
func (l *logCopy) acquireSegments() (segmentSet, error) {
	if h, ok := l.t.preopened[l.tp]; ok {
		delete(l.t.preopened, l.tp)
		return h, nil
	}
	return l.openSegments()
}
