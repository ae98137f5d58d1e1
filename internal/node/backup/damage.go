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
)

// damageError ends the try to copy a log batch by batch: the next one takes it as it is.
type damageError struct{ what string }

func (e *damageError) Error() string { return e.what }

func damagef(format string, args ...any) error { return &damageError{fmt.Sprintf(format, args...)} }

// asItIs copies every byte of a damaged log. The end that the broker tells does not bound it: that may be where the damage begins.
func (l *logCopy) asItIs(ctx context.Context) error {
	l.p.End = math.MaxInt64
	held, err := l.hold()
	defer held.release()
	if err != nil {
		return err
	}
	if err := l.small(held.snapshots, commitlog.TopicIDName, commitlog.DamageName); err != nil {
		return err
	}
	for i, f := range held.segments {
		if err := l.write(f, nil, func(w *segmentWriter) error { return l.bytes(ctx, held.files[i], f.Info.Size(), w) }); err != nil {
			return err
		}
	}
	l.p.Start = max(l.t.live.Starts[l.tp], l.t.starts[l.tp])
	if !l.t.offline && len(held.segments) > 0 {
		l.p.Start = max(l.p.Start, held.segments[0].Base) // retention goes on where the broker knows of no damage
	}
	l.p.End = max(l.p.Start, l.t.live.Ends[l.tp], l.t.recoveryPoints[l.tp])
	return l.sameTopic()
}

// bytes copies the first size bytes of a segment, whatever they are.
func (l *logCopy) bytes(ctx context.Context, in env.File, size int64, w *segmentWriter) error {
	buf := make([]byte, min(size, readBuffer))
	for w.at < size {
		b := buf[:min(size-w.at, readBuffer)]
		if n, err := in.ReadAt(b, w.at); n < len(b) {
			return fmt.Errorf("read a segment of %s at byte %d: %w", l.from, w.at, errors.Join(err, io.ErrUnexpectedEOF))
		}
		if err := errors.Join(inRepo(w.write(b)), l.t.pace(ctx, int64(len(b)))); err != nil {
			return err
		}
	}
	return nil
}

// noted returns the damage that a start has found in the log. Of a broker that has stopped the files speak for themselves: they may
// have been brought back since.
func (l *logCopy) noted() error {
	if l.t.offline || l.from == "" {
		return nil
	}
	what, err := commitlog.NotedDamage(l.t.fsys, l.from)
	if what != "" {
		return &damageError{what}
	}
	return err
}

// checkEnds finds records missing at either end of the log of a broker that has stopped, as its start would.
func (l *logCopy) checkEnds(first commitlog.LogFile) error {
	if start, known := l.t.starts[l.tp]; known && first.Base > start {
		return damagef("it begins at offset %d, and its start is %d", first.Base, start)
	}
	if point := l.t.recoveryPoints[l.tp]; l.next < point {
		return damagef("it ends at offset %d, and all before %d was synced", l.next, point)
	}
	return nil
}

// checkTail returns nil where what is no batch in the last segment of a broker that has stopped is a torn write (ADR 0006).
func (l *logCopy) checkTail() error {
	report, err := commitlog.Verify(commitlog.VerifyOptions{
		FS: l.t.fsys, Dir: l.from, RecoveryPoint: l.t.recoveryPoints[l.tp],
		Outage: commitlog.LastOutage(l.t.fsys, filepath.Dir(l.from), l.t.o.Env.BootID()),
	})
	for _, f := range report.Findings {
		if f.Kind.Lost() {
			return damagef("segment %s: byte %d: %s", f.File, f.From, f.What)
		}
	}
	return err
}
