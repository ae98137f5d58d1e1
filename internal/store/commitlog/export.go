package commitlog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Export is the rest of a sealed segment from some offset on, with the state that a reader of those
// batches and a replica that continues after them need (KIP-405). The caller must release it.
type Export struct {
	// Region is a byte range of the segment file. It begins with the batch that contains Base. It
	// is empty if compaction has removed all batches from there on. Its CRCs have not been checked.
	Region
	Base, End moldau.Offset // End is exclusive
	// FirstOpen is the first offset of the oldest transaction that is open at End, or End.
	FirstOpen moldau.Offset
	// Aborted lists the transactions whose abort marker is in the region, in marker order.
	Aborted []AbortedTxn
	// Epochs lists the leader epochs of the offsets from Base to End.
	Epochs []staterecord.EpochStart
	// Snapshot is the producer state at End, with which Log.RestartAt lets a replica continue
	// there.
	Snapshot []byte
}

// Export returns the batches from offset from to the end of its segment. It returns ErrOutOfRange
// unless a sealed segment contains from. It may be called from any goroutine; the result is valid
// if the log was not truncated during the call.
func (l *Log) Export(from moldau.Offset) (*Export, error) {
	for {
		epochs := *l.epochs.Load() // before the view, because a deletion trims the epochs last
		v := l.view.Load()         // an immutable list of the segments; the last one is active
		i := v.find(from)
		if from < v.start || i == len(v.segs)-1 {
			return nil, fmt.Errorf("export log %v from offset %d: %w", l.partition, from, ErrOutOfRange)
		}
		e, err := l.exportSegment(v, i, from)
		if err == nil {
			e.Epochs = epochs.between(from, e.End)
		}
		switch {
		case err == nil && slices.Equal(e.Epochs, l.epochs.Load().between(from, e.End)):
			return e, nil
		case err == nil:
			e.Release() // the log has changed between the two loads
		case !errors.Is(err, errDropped): // errDropped: the segment has been deleted or replaced
			err = transientIfOutOfDescriptors(err)
			return nil, fmt.Errorf("export log %v from offset %d: %w", l.partition, from, err)
		case v == l.view.Load(): // only closing the log drops a segment without a new view
			return nil, fmt.Errorf("export log %v: %w", l.partition, ErrClosed)
		}
	}
}

func (l *Log) exportSegment(v *view, i int, from moldau.Offset) (*Export, error) {
	s := v.segs[i]
	if err := s.acquire(); err != nil {
		return nil, err
	}
	defer s.release()
	e := &Export{Base: from, End: v.segs[i+1].base}
	aborted, err := s.loadAborted()
	if err != nil {
		return nil, err
	}
	e.Aborted = slices.DeleteFunc(slices.Clone(aborted), func(a AbortedTxn) bool { return a.Last < from })
	producers, err := l.producersAt(v, e.End)
	if err != nil {
		return nil, err
	}
	e.Snapshot = producers.encode()
	e.FirstOpen = e.End
	if len(producers.open) > 0 {
		e.FirstOpen = producers.open[0].first
	}
	buf := l.pools.readBuffers.get()
	defer l.pools.readBuffers.put(buf)
	first, err := l.locate(v, i, from, v.bounds(i), buf)
	if err != nil {
		return nil, err
	}
	e.Region = Region{seg: s, sealed: true, Pos: first.pos, Len: int(s.size - first.pos), Next: e.End}
	e.Retain() // the reference that the caller releases
	return e, nil
}

// producersAt returns the producer state after the batches below offset at. It starts from the
// newest valid snapshot of a segment's base offset, and replays the batches after it. Unlike
// recovery it changes nothing, so it may be called from any goroutine.
func (l *Log) producersAt(v *view, at moldau.Offset) (t producerTable, err error) {
	i := v.find(at)
	for ; ; i-- {
		if t, err = l.readSnapshot(v.segs[i].base); err == nil {
			break
		}
		if !isSnapshotLost(err) { // a missing or torn file is skipped
			return t, err
		}
		if i == 0 {
			t.reset(v.segs[0].base)
			break
		}
	}
	for ; i < len(v.segs) && v.segs[i].base < at; i++ {
		if err := l.replayBelow(&t, v.segs[i], v.bounds(i).pos, at); err != nil {
			return t, err
		}
	}
	// If compaction has passed the offset, it may have removed the markers of the transactions that
	// are open there, and a replica that continues there would wait for them forever. They have all
	// ended, because compaction never passes an open transaction. Otherwise the markers after the
	// offset are still in the log, but the replay may have missed earlier ones.
	if dirty := l.FirstDirty(); at < dirty {
		t.endTxnsBelow(dirty)
	}
	t.end = at
	if err := l.correctOpenTxns(&t, v); err != nil {
		return t, err
	}
	t.unreplicated = nil // no ended transaction holds back the last stable offset
	return t, nil
}

// replayBelow applies to t the batches in the first size bytes of s that end below offset at.
func (l *Log) replayBelow(t *producerTable, s *segment, size int64, at moldau.Offset) error {
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	now := l.now()
	_, err := Walk(s.file.Underlying(), 0, size, func(_ int64, b record.Batch) error {
		if b.LastOffset() >= at {
			return errStopIteration
		}
		if b.HasProducer() {
			t.apply(b, now)
		}
		return nil
	})
	switch {
	case errors.Is(err, errStopIteration):
		return nil
	case errors.Is(err, ErrInvalidBatch):
		return fmt.Errorf("segment %d: %w: %w", s.base, err, ErrCorrupt)
	}
	return err
}

// between returns the epochs of the offsets from base to end. None of them starts below base.
func (t epochTable) between(base, end moldau.Offset) (list []staterecord.EpochStart) {
	for _, e := range t.truncateTo(end).advanceTo(base) {
		list = append(list, staterecord.EpochStart{Epoch: e.epoch, Start: e.start})
	}
	return list
}

// SealedSegment describes a segment that takes no more appends.
type SealedSegment struct {
	Base, End moldau.Offset // End is the base offset of the next segment
	Bytes     int64
	// MaxTimestamp is NoTimestamp if no record has one. Modified is the time of the last append.
	MaxTimestamp, Modified moldau.Timestamp
}

// SealedSegments lists the sealed segments that end above offset from, oldest first. It may be
// called from any goroutine.
func (l *Log) SealedSegments(from moldau.Offset) (list []SealedSegment, err error) {
	v := l.view.Load()
	for i := v.find(from); i < len(v.segs)-1; i++ {
		s := v.segs[i]
		ts, err := s.largestTimestamp()
		if err != nil {
			err = transientIfOutOfDescriptors(err)
			return nil, fmt.Errorf("list the segments of log %v: %w", l.partition, err)
		}
		list = append(list, SealedSegment{
			Base:         s.base,
			End:          v.segs[i+1].base,
			Bytes:        s.size,
			MaxTimestamp: ts,
			Modified:     moldau.Timestamp(s.modifiedMs.Load()),
		})
	}
	return list, nil
}

// SizeFrom returns the size in bytes of the segments that end above offset from, including the
// active one. It may be called from any goroutine.
func (l *Log) SizeFrom(from moldau.Offset) (n int64) {
	v := l.view.Load()
	for i := v.find(from); i < len(v.segs); i++ {
		if end := v.bounds(i); end.next > from {
			n += end.pos
		}
	}
	return n
}

// HasBatchAt reports whether a readable batch contains offset o, which compaction may have removed.
// It may be called from any goroutine.
func (l *Log) HasBatchAt(o moldau.Offset) bool {
	h, err := l.HeaderAt(o)
	return err == nil && h.BaseOffset() <= o
}
