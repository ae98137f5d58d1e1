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

// segmentSet is what a log had at one moment. Its segments are open, and so stay what they are.
type segmentSet struct {
	segments, snapshots []commitlog.LogFile
	files               []env.File // of the segments
	hasLaterSegments    bool       // there are segments behind those
}

func (h *segmentSet) release() {
	for _, f := range h.files {
		_ = f.Close() // it was only read
	}
}

// openSegments opens the segments. They are of one moment where the log has the same ones before and after that.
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
		return h, fmt.Errorf("its %d segments cannot be open at the same time; raise the limit of this process (ulimit -n): %w", len(h.segments), err)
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

// matches reports whether segments are those of h: none has gone or was replaced, though the active one may have grown.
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

// listFiles names the segments that begin below the end or at it, and the snapshots of producers at their beginnings. later says
// that there are segments behind those. While a compacted segment is put in place, neither it nor those before it have their names.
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

// preopenCompactedLogs opens the segments of all compacted logs as soon as their ends are known. In a log that waited for its turn a key could be lost:
//
//	A, the backup, is told that the log ends at 100, and copies others for an hour
//	B writes at 101 the key that it wrote at 7, and a compaction drops 7
//	A copies what is below 100
func (t *creator) preopenCompactedLogs(ctx context.Context) error {
	for topic := range t.image.Topics() {
		policy := t.image.Config(metadata.Resource{Type: schema.TopicResource, Name: topic.Name})["cleanup.policy"]
		for i := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			end, live := t.live.Ends[tp]
			compacted := strings.Contains(policy, "compact") || t.firstDirty[tp] > 0 // the broker's default is not known here
			if !live || !compacted || t.partitionDirs[tp].Dir == "" {
				continue
			}
			l := logCopy{t: t, tp: tp, from: t.partitionDirs[tp].Dir, p: Partition{End: end}}
			if err := l.preopen(ctx); env.TooManyFiles(err) { // what else is wrong with a log is told in its turn
				return fmt.Errorf("only %d compacted partitions can be open at the same time; raise the limit of this process (ulimit -n): %w", len(t.preopened), err)
			}
		}
	}
	return ctx.Err()
}

// preopen opens the segments and keeps them until it is the turn of the log.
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

// acquireSegments returns the segments that were opened ahead, once, or else opens them.
func (l *logCopy) acquireSegments() (segmentSet, error) {
	if h, ok := l.t.preopened[l.tp]; ok {
		delete(l.t.preopened, l.tp)
		return h, nil
	}
	return l.openSegments()
}
