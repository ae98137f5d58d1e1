package metadata

import (
	"iter"
	"slices"
	"sort"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// RemoteSegment describes one object of a remote log.
type RemoteSegment = staterecord.RemoteSegment

// RemoteLogChange is a change that a partition's leader makes to the remote log.
type RemoteLogChange = staterecord.RemoteLogChange

// RemoteLog is the prefix of a partition's log that is in remote storage
// (docs/internals/tiers-and-backups.md). Its segments are in offset order and do not overlap. A
// RemoteLog is immutable, and nil is an empty one.
//
// The segments are stored in chunks that successive versions share, so a change copies at most one
// chunk and the list of chunks.
type RemoteLog struct {
	start    moldau.Offset
	version  int64
	bytes    int64
	saved    int64 // bytes, by compression
	chunks   []*remoteChunk
	tail     []RemoteSegment // the segments after the chunks; too few to fill one
	dropped  int             // number of segments at the front of the first chunk that are below start
	epochs   []staterecord.EpochStart
	expiries []staterecord.RemoteExpiry
}

// remoteChunkLen is the number of segments that fit in 4 KiB.
const remoteChunkLen = 56

type remoteChunk [remoteChunkLen]RemoteSegment

// NewRemoteLog returns a RemoteLog with the given content. It does not retain the slices.
func NewRemoteLog(
	start moldau.Offset, version int64, segments []RemoteSegment, epochs []staterecord.EpochStart,
) *RemoteLog {
	var empty *RemoteLog
	return empty.apply(&staterecord.RemoteLog{
		RemoteLogChange: RemoteLogChange{Start: start, Append: segments, Epochs: epochs},
		Version:         version,
	})
}

// With returns the next version of r, which has the change c. It does not validate c, and does not
// retain its slices.
func (r *RemoteLog) With(c RemoteLogChange) *RemoteLog {
	return r.apply(&staterecord.RemoteLog{RemoteLogChange: c, Version: r.Version() + 1})
}

// Start returns the committed log start offset, which never decreases. If there are segments, the
// first one contains it.
func (r *RemoteLog) Start() moldau.Offset {
	if r == nil {
		return 0
	}
	return r.start
}

// End returns the end of the last segment, or Start if there is none.
func (r *RemoteLog) End() moldau.Offset {
	if n := r.Len(); n > 0 {
		return r.At(n - 1).End
	}
	return r.Start()
}

// Version returns a number that increases with every change. It is 0 before the first one.
func (r *RemoteLog) Version() int64 {
	if r == nil {
		return 0
	}
	return r.version
}

// Len returns the number of segments.
func (r *RemoteLog) Len() int {
	if r == nil {
		return 0
	}
	return len(r.chunks)*remoteChunkLen + len(r.tail) - r.dropped
}

// Bytes returns the size of the batches in all segments, without the indexes.
func (r *RemoteLog) Bytes() int64 {
	if r == nil {
		return 0
	}
	return r.bytes
}

// SavedBytes returns by how much the batches are smaller in remote storage than Bytes.
func (r *RemoteLog) SavedBytes() int64 {
	if r == nil {
		return 0
	}
	return r.saved
}

// At returns segment i, which must be in [0, Len).
func (r *RemoteLog) At(i int) RemoteSegment {
	i += r.dropped
	if chunk := i / remoteChunkLen; chunk < len(r.chunks) {
		return r.chunks[chunk][i%remoteChunkLen]
	}
	return r.tail[i-len(r.chunks)*remoteChunkLen]
}

// All iterates over the segments in offset order.
func (r *RemoteLog) All() iter.Seq[RemoteSegment] {
	return func(yield func(RemoteSegment) bool) {
		for i := range r.Len() {
			if !yield(r.At(i)) {
				return
			}
		}
	}
}

// Find returns the index of the first segment that ends after offset, or Len if there is none.
func (r *RemoteLog) Find(offset moldau.Offset) int {
	return sort.Search(r.Len(), func(i int) bool { return r.At(i).End > offset })
}

// Contains reports whether s is one of the segments.
func (r *RemoteLog) Contains(s RemoteSegment) bool {
	i := r.Find(s.Base)
	return i < r.Len() && r.At(i) == s
}

// HasObject reports whether a segment is stored under the same object key as s. Unlike Contains, it
// stays true if the object is written again with another index of its batches.
func (r *RemoteLog) HasObject(s RemoteSegment) bool {
	i := r.Find(s.Base)
	return i < r.Len() && r.At(i).SameObject(s)
}

// Epochs returns the leader epochs of the records in [Start, End), in ascending order. None starts
// before Start. The caller must not modify the result.
func (r *RemoteLog) Epochs() []staterecord.EpochStart {
	if r == nil {
		return nil
	}
	return r.epochs
}

// Expiries returns when retention has dropped the last offsets below Start, in ascending order. The
// caller must not modify the result.
func (r *RemoteLog) Expiries() []staterecord.RemoteExpiry {
	if r == nil {
		return nil
	}
	return r.expiries
}

// EpochAt returns the leader epoch of the record at offset, or NoEpoch if the offset is
// outside [Start, End) or its epoch is unknown.
func (r *RemoteLog) EpochAt(offset moldau.Offset) ident.LeaderEpoch {
	if n := epochsUpTo(r.Epochs(), offset); n > 0 && offset < r.End() {
		return r.epochs[n-1].Epoch
	}
	return ident.NoEpoch
}

// epochsUpTo returns the number of epochs that start at or before offset.
func epochsUpTo(epochs []staterecord.EpochStart, offset moldau.Offset) int {
	return sort.Search(len(epochs), func(i int) bool { return epochs[i].Start > offset })
}

// Page returns a change that consists of Start and at most n segments from index first on, with
// their epochs. Applying the pages of a log in order to an empty log rebuilds it.
func (r *RemoteLog) Page(first, n int) RemoteLogChange {
	c := RemoteLogChange{Start: r.Start(), Expiries: r.Expiries()}
	n = min(n, r.Len()-first)
	if n <= 0 {
		return c
	}
	c.Append = make([]RemoteSegment, n)
	for i := range c.Append {
		c.Append[i] = r.At(first + i)
	}
	from := max(epochsUpTo(r.epochs, c.Append[0].Base)-1, 0)
	c.Epochs = nilIfEmpty(r.epochs[from:epochsUpTo(r.epochs, c.Append[n-1].End-1)])
	return c
}

// Pages iterates over all pages of at most n segments. An empty log has one page.
func (r *RemoteLog) Pages(n int) iter.Seq[RemoteLogChange] {
	return func(yield func(RemoteLogChange) bool) {
		for first := 0; first == 0 || first < r.Len(); first += n {
			if !yield(r.Page(first, n)) {
				return
			}
		}
	}
}

// apply returns the log after the change in rec.
func (r *RemoteLog) apply(rec *staterecord.RemoteLog) *RemoteLog {
	next := &RemoteLog{start: r.Start()}
	if r != nil && !rec.Clear { // Clear drops all segments and keeps only the start offset
		*next = *r
	}
	next.version = rec.Version
	if len(rec.Append) > 0 {
		next.appendEpochs(rec.Epochs, rec.Append[0].Base, rec.Append[len(rec.Append)-1].End)
		next.appendSegments(rec.Append)
	}
	next.raiseStart(rec.Start)
	next.expiries = r.Expiries()
	if rec.Start > r.Start() || len(rec.Expiries) > 0 {
		next.expiries = nilIfEmpty(slices.Clone(rec.Expiries))
	}
	return next
}

// The following methods modify a log that apply has not returned yet. They never write to an array
// that another version may share.

func (r *RemoteLog) appendSegments(segments []RemoteSegment) {
	for _, s := range segments {
		r.bytes += int64(s.Bytes)
		r.saved += int64(s.SavedBytes)
	}
	r.chunks = slices.Clip(r.chunks)
	for len(r.tail)+len(segments) >= remoteChunkLen {
		chunk := new(remoteChunk)
		n := copy(chunk[:], r.tail)
		segments = segments[copy(chunk[n:], segments):]
		r.chunks = append(r.chunks, chunk)
		r.tail = nil
	}
	r.tail = slices.Concat(r.tail, segments)
}

// appendEpochs adds the epochs of the offsets [base, end).
func (r *RemoteLog) appendEpochs(epochs []staterecord.EpochStart, base, end moldau.Offset) {
	r.epochs = slices.Clip(r.epochs)
	for i, e := range epochs {
		e.Start = max(e.Start, base)
		hasRecords := e.Start < end && (i+1 == len(epochs) || epochs[i+1].Start > e.Start)
		if n := len(r.epochs); hasRecords && (n == 0 || e.Epoch > r.epochs[n-1].Epoch) {
			r.epochs = append(r.epochs, e)
		}
	}
}

// raiseStart raises the log start offset and drops the segments and epochs below it.
func (r *RemoteLog) raiseStart(start moldau.Offset) {
	r.start = max(r.start, start)
	n := r.Find(r.start)
	if n == r.Len() {
		*r = RemoteLog{start: r.start, version: r.version}
		return
	}
	r.start = max(r.start, r.At(n).Base)
	for i := range n {
		r.bytes -= int64(r.At(i).Bytes)
		r.saved -= int64(r.At(i).SavedBytes)
	}
	r.dropped += n
	if chunks := r.dropped / remoteChunkLen; chunks > 0 {
		r.chunks = slices.Clone(r.chunks[chunks:])
		r.dropped %= remoteChunkLen
	}
	if len(r.epochs) > 0 && r.epochs[0].Start < r.start {
		r.epochs = slices.Clone(r.epochs[epochsUpTo(r.epochs, r.start)-1:])
		r.epochs[0].Start = r.start
	}
}
