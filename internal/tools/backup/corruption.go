package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// corruptionError aborts the batch-by-batch copy of a log. The next attempt copies the files
// verbatim.
type corruptionError struct{ description string }

func (e *corruptionError) Error() string { return e.description }

func corruptionf(format string, args ...any) error {
	return &corruptionError{fmt.Sprintf(format, args...)}
}

// copyVerbatim copies every byte of a corrupt log. It ignores the end offset that the broker
// reported, which may be where the corruption starts.
func (l *logCopy) copyVerbatim(ctx context.Context) error {
	l.p.End = math.MaxInt64
	opened, err := l.openSegments()
	defer opened.release()
	if err != nil {
		return err
	}
	if err := l.copyAuxFiles(opened.snapshots, commitlog.TopicIDName, commitlog.CorruptionMarkerName); err != nil {
		return err
	}
	for i, f := range opened.segments {
		if err := l.writeSegment(f, nil, func(w *segmentWriter) error { return l.copyBytes(ctx, opened.files[i], f.Info.Size(), w) }); err != nil {
			return err
		}
	}
	l.p.Start = max(l.t.live.Starts[l.tp], l.t.starts[l.tp])
	if !l.t.offline && len(opened.segments) > 0 {
		l.p.Start = max(l.p.Start, opened.segments[0].Base) // retention still runs if the broker has not detected the corruption
	}
	l.p.End = max(l.p.Start, l.t.live.Ends[l.tp], l.t.recoveryPoints[l.tp])
	return l.checkSameTopic()
}

// copyBytes copies the first size bytes of a segment without parsing them.
func (l *logCopy) copyBytes(ctx context.Context, in env.File, size int64, w *segmentWriter) error {
	buf := make([]byte, min(size, readBuffer))
	for w.at < size {
		b := buf[:min(size-w.at, readBuffer)]
		if n, err := in.ReadAt(b, w.at); n < len(b) {
			return fmt.Errorf("read a segment of %s at byte %d: %w", l.from, w.at, errors.Join(err, io.ErrUnexpectedEOF))
		}
		if err := errors.Join(wrapRepoError(w.write(b)), l.t.throttle(ctx, int64(len(b)))); err != nil {
			return err
		}
	}
	return nil
}

// checkRecordedCorruption returns the corruption that the running broker recorded when it opened
// the log. The record is ignored for a stopped broker, because the files may have been restored
// since.
func (l *logCopy) checkRecordedCorruption() error {
	if l.t.offline || l.from == "" {
		return nil
	}
	description, err := commitlog.ReadCorruptionMarker(l.t.fsys, l.from)
	if description != "" {
		return &corruptionError{description}
	}
	return err
}

// checkEnds detects records missing at either end of a stopped broker's log, as recovery would.
func (l *logCopy) checkEnds(first commitlog.LogFile) error {
	if start, known := l.t.starts[l.tp]; known && first.Base > start {
		return corruptionf("first segment starts at offset %d, but the log start offset is %d", first.Base, start)
	}
	if point := l.t.recoveryPoints[l.tp]; l.next < point {
		return corruptionf("log ends at offset %d, but the recovery point is %d", l.next, point)
	}
	return nil
}

// checkTail returns nil if the invalid bytes in a stopped broker's last segment are a torn write
// and not corruption (ADR 0006).
func (l *logCopy) checkTail() error {
	report, err := logtool.VerifyLog(logtool.VerifyOptions{
		FS: l.t.fsys, Dir: l.from, RecoveryPoint: l.t.recoveryPoints[l.tp],
		ShutdownKind: logdir.LastShutdownKind(l.t.fsys, filepath.Dir(l.from), l.t.o.Env.BootID()),
	})
	for _, f := range report.Findings {
		if f.Kind.IsDataLoss() {
			return corruptionf("segment %s: byte %d: %s", f.File, f.From, f.Description)
		}
	}
	return err
}
