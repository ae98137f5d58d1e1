package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/moldau/moldau"
)

// Range holds the batches and the state from which a remote segment is uploaded again, after its
// object was lost or corrupted. Its offsets need not coincide with a local segment, because another
// replica has chosen them. The caller must release it.
type Range struct {
	regions []Region // byte ranges of segment files, in order
	// Size is the number of bytes, from the batch that contains the first offset.
	Size int64
	// FirstOpen is the first offset of the oldest transaction that is open at the end, or the end.
	FirstOpen moldau.Offset
	// Aborted lists the transactions whose abort marker is in the range, in marker order.
	Aborted []AbortedTxn
	// Snapshot is the producer state at the end.
	Snapshot []byte
}

// ExportRange returns the batches from offset from up to the exclusive offset end. from may lie
// below Start, as long as its segment has not been deleted. Otherwise the error is ErrOutOfRange.
// It may be called from any goroutine; the result is valid if the log was not truncated below end.
func (l *Log) ExportRange(from, end moldau.Offset) (*Range, error) {
	for {
		v := l.view.Load() // an immutable list of the segments
		r := new(Range)
		err := l.fillRange(r, v, from, end)
		if err == nil {
			return r, nil
		}
		r.Release()
		if !errors.Is(err, errDropped) {
			err = transientIfOutOfDescriptors(err)
			return nil, fmt.Errorf("export offsets %d to %d of log %v: %w", from, end, l.partition, err)
		}
		// A segment of the list is gone. Try the newer list, which exists unless the log was closed.
		if v == l.view.Load() {
			return nil, fmt.Errorf("export log %v: %w", l.partition, ErrClosed)
		}
	}
}

func (l *Log) fillRange(r *Range, v *view, from, end moldau.Offset) error {
	if from < v.segs[0].base || end > v.tail.end().next {
		return ErrOutOfRange
	}
	for at := from; at < end; {
		region, err := l.readView(v, at, math.MaxInt32, end, true /* minOne */)
		if err != nil {
			return err
		}
		if region.Len == 0 {
			break // compaction has removed the rest
		}
		r.regions = append(r.regions, region)
		r.Size += int64(region.Len)
		aborted, err := region.seg.loadAborted()
		if err != nil {
			return err
		}
		for _, a := range aborted {
			if a.Last >= at && a.Last < region.Next { // Last is the offset of the abort marker
				r.Aborted = append(r.Aborted, a)
			}
		}
		at = region.Next
	}
	producers, err := l.producersAt(v, end)
	if err != nil {
		return err
	}
	r.Snapshot = producers.encode()
	r.FirstOpen = end
	if len(producers.open) > 0 {
		r.FirstOpen = producers.open[0].first
	}
	return nil
}

// ReadAt implements io.ReaderAt for the batches, whose CRCs have not been checked.
func (r *Range) ReadAt(p []byte, off int64) (n int, err error) {
	for _, region := range r.regions {
		if off >= int64(region.Len) {
			off -= int64(region.Len)
			continue
		}
		wanted := min(len(p)-n, region.Len-int(off))
		got, err := region.ReadAt(p[n:n+wanted], off)
		n += got
		if got < wanted {
			return n, err
		}
		if n == len(p) {
			return n, nil
		}
		off = 0
	}
	return n, io.EOF
}

// Release releases the segments.
func (r *Range) Release() {
	for _, region := range r.regions {
		region.Release()
	}
}
