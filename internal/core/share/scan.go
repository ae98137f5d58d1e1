package share

import (
	"slices"

	"github.com/twmb/murmur3"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// A Scan collects what Acquire must know about the batches of one read. NextRead starts it. It does
// not refer to its Partition, so the caller can read the log without holding a lock, and the
// partition may change meanwhile. The zero value is ready for NextRead, and can be reused.
type Scan struct {
	// SkipBelow makes NextRead pass over lower offsets, which stay as they are. The caller sets it
	// if it cannot read them at present.
	SkipBelow moldau.Offset
	// Offset is where the read must begin.
	Offset moldau.Offset
	// IsRedriven means that Offset lies below the start offset: it is a dead record that an
	// operator has made deliverable again.
	IsRedriven bool
	// ReadCommitted means that the read must end at the last stable offset.
	ReadCommitted bool
	// Aborted lists the aborted transactions that overlap the read. If ReadCommitted is true, the
	// caller sets it before Add.
	Aborted []AbortedTxn

	settings   scanSettings  // the group's at NextRead; Acquire ignores the scan if they change
	skipsStuck bool          // other records go first
	wanted     int64         // the number of records to acquire
	until      moldau.Offset // where they end, if every offset has a record
	keysFrom   moldau.Offset // the keys of earlier records are known or not needed
	delaysFrom moldau.Offset // likewise for their DelayHeader

	delays  []recordDelay // ascending
	extents []extent
	next    moldau.Offset // the end of the extents
	records int64         // in the extents
}

// AbortedTxn is an aborted transaction, from its first record to its marker.
type AbortedTxn struct {
	Producer    ident.ProducerID
	First, Last moldau.Offset
}

// An extent is a range of offsets that either all have a record to deliver, or have none.
type extent struct {
	first, end moldau.Offset
	hasRecords bool

	batchEnd    moldau.Offset    // the end of the record batch that holds the offsets
	timestamp   moldau.Timestamp // the latest of the batch
	key         uint64           // hash of the record's key; 0 if it is null or the group ignores keys
	isKeyRead   bool             // the batch was decoded, or cannot be, so key is final
	isDelayRead bool             // likewise for the DelayHeader
}

// NeedsRecords reports whether Add needs the whole batch, given at least its header. That is so if
// a queue has not seen its headers yet, if the group delivers the records of each key in order, and for
// a batch from which compaction has removed records.
func (sc *Scan) NeedsRecords(header record.Batch) bool {
	return (sc.needsEachRecord(header) || header.LastOffset() >= sc.delaysFrom) && sc.isDeliverable(header)
}

func (sc *Scan) needsEachRecord(header record.Batch) bool {
	isSparse := int64(header.Count()) <= int64(header.LastOffsetDelta())
	return isSparse || header.LastOffset() >= sc.keysFrom
}

func (sc *Scan) isDeliverable(header record.Batch) bool {
	if header.IsControl() || header.Count() <= 0 {
		return false
	}
	if !sc.ReadCommitted || !header.IsTransactional() {
		return true
	}
	base := header.BaseOffset()
	return !slices.ContainsFunc(sc.Aborted, func(a AbortedTxn) bool {
		return a.Producer == header.ProducerID() && a.First <= base && base <= a.Last
	})
}

// Add describes the next batch of the log, and reports whether further batches are of use. The
// caller must leave out no batch from Offset on, because offsets without a batch are skipped for
// good. b may be only the header, unless NeedsRecords. Add does not retain b, and may wait for
// other users of codecs.
func (sc *Scan) Add(b record.Batch, codecs *record.Codecs) (wantsMore bool) {
	if sc.records >= windowMax { // this bounds the extents
		return false
	}
	whole := extent{
		first:      b.BaseOffset(),
		end:        b.LastOffset() + 1,
		hasRecords: true,
		batchEnd:   b.LastOffset() + 1,
		timestamp:  b.MaxTimestamp(),
	}
	if b.LastOffset() >= sc.delaysFrom && sc.isDeliverable(b) {
		sc.addDelays(b, codecs)
		whole.isDelayRead = true
	}
	switch {
	case !sc.isDeliverable(b):
		sc.skipTo(whole.end)
	case sc.needsEachRecord(b):
		sc.addRecords(b, codecs, whole)
	default:
		sc.add(whole)
	}
	hasEnough := sc.next >= sc.until && sc.records >= sc.wanted
	return !hasEnough && sc.records < windowMax
}

// addRecords adds an extent for each record of b. A batch that cannot be decoded is delivered as a
// whole, so that it ends up as dead letters and does not vanish.
func (sc *Scan) addRecords(b record.Batch, codecs *record.Codecs, whole extent) {
	whole.isKeyRead = true
	err := record.NewRecordFilter(codecs).Each(b, func(r record.KeyInfo) bool {
		x := whole
		x.first = r.Offset
		x.end = r.Offset + 1
		if sc.settings.keyOrder && r.Key != nil {
			x.key = murmur3.Sum64(r.Key) | 1 // never 0; a collision only orders two keys together
		}
		sc.add(x)
		return sc.records < windowMax
	})
	switch {
	case err != nil:
		sc.add(whole)
	case sc.records < windowMax:
		sc.skipTo(whole.end)
	}
}

// add appends the part of x that the extents do not cover yet. A batch can begin before Offset.
func (sc *Scan) add(x extent) {
	x.first = max(x.first, sc.next)
	if x.first >= x.end {
		return
	}
	sc.skipTo(x.first)
	sc.extents = append(sc.extents, x)
	sc.next = x.end
	sc.records += int64(x.end - x.first)
}

// skipTo notes that there is nothing to deliver up to end.
func (sc *Scan) skipTo(end moldau.Offset) {
	if end <= sc.next {
		return
	}
	last := len(sc.extents) - 1
	if last >= 0 && !sc.extents[last].hasRecords {
		sc.extents[last].end = end
	} else {
		sc.extents = append(sc.extents, extent{first: sc.next, end: end})
	}
	sc.next = end
}
