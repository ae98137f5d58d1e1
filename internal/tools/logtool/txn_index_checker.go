package logtool

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const noOffset moldau.Offset = -1

// txnIndexChecker tracks transactions across all segments of a log, and compares each segment's
// transaction index with its abort markers. It draws no conclusions about the offset gaps that
// compaction leaves.
type txnIndexChecker struct {
	open           map[ident.ProducerID]moldau.Offset // first observed offset of each open transaction
	lastMarker     map[ident.ProducerID]moldau.Offset // offset of each producer's last marker
	next           moldau.Offset                      // offset after the last batch
	contiguousFrom moldau.Offset                      // batches below this offset may be missing
	markers        []abortMarker                      // abort markers of the current segment
}

// abortMarker is an abort marker with what the checker observed of its transaction.
type abortMarker struct {
	producer       ident.ProducerID
	offset         moldau.Offset
	first          moldau.Offset // first observed data offset, or noOffset
	prevMarker     moldau.Offset // the producer's previous marker, or noOffset
	contiguousFrom moldau.Offset // txnIndexChecker.contiguousFrom at the marker
}

// reset forgets all open transactions. Call it after unreadable data, which may have contained
// their markers.
func (c *txnIndexChecker) reset() {
	c.open = make(map[ident.ProducerID]moldau.Offset)
	c.lastMarker = make(map[ident.ProducerID]moldau.Offset)
	c.next = noOffset
}

func (c *txnIndexChecker) beginSegment() { c.markers = nil }

func (c *txnIndexChecker) observe(b record.Batch) {
	if b.BaseOffset() != c.next {
		c.contiguousFrom = b.BaseOffset()
	}
	c.next = b.LastOffset() + 1
	id := b.ProducerID()
	if !b.IsControl() {
		if _, open := c.open[id]; b.IsTransactional() && !open {
			c.open[id] = b.BaseOffset()
		}
		return
	}
	if b.Count() == 0 { // a marker emptied by compaction; its transaction has no data left
		delete(c.open, id)
		return
	}
	marker, err := b.Marker()
	if err != nil {
		return // not a transaction marker
	}
	if !marker.Commit {
		m := abortMarker{
			producer:       id,
			offset:         b.LastOffset(),
			first:          noOffset,
			prevMarker:     noOffset,
			contiguousFrom: c.contiguousFrom,
		}
		if first, seen := c.open[id]; seen {
			m.first = first
		}
		if last, seen := c.lastMarker[id]; seen {
			m.prevMarker = last
		}
		c.markers = append(c.markers, m)
	}
	delete(c.open, id)
	c.lastMarker[id] = b.LastOffset()
}

// findMismatch compares the transaction index of the segment just read with the observed markers.
// It describes the first mismatch, or returns "".
func (c *txnIndexChecker) findMismatch(list []commitlog.AbortedTxn) string {
	// An entry has the first offset of an aborted transaction, and as Last the offset of its
	// marker. ReadAborted has rejected an index in which two entries have the same one.
	indexed := make(map[moldau.Offset]commitlog.AbortedTxn, len(list))
	for _, a := range list {
		indexed[a.Last] = a
	}
	for _, m := range c.markers {
		a, ok := indexed[m.offset]
		delete(indexed, m.offset)
		startsAfterItsData := m.first != noOffset && a.First > m.first
		overlapsPreviousTxn := a.First <= m.prevMarker
		// Where no batch is missing, the first offset must be exactly the observed one.
		contradictsLog := a.First >= m.contiguousFrom && a.First != m.first
		switch {
		case !ok && m.first == noOffset: // an empty transaction needs no entry
		case !ok:
			return fmt.Sprintf("missing entry for the transaction of producer %d from offset %d, "+
				"aborted by the marker at offset %d", m.producer, m.first, m.offset)
		case a.Producer != m.producer:
			return fmt.Sprintf("entry names producer %d at offset %d, but the marker belongs to producer %d",
				a.Producer, m.offset, m.producer)
		case startsAfterItsData, overlapsPreviousTxn, contradictsLog:
			return fmt.Sprintf("entry for producer %d with abort marker at offset %d has first offset %d, "+
				"where no transaction begins", m.producer, m.offset, a.First)
		}
	}
	for _, a := range list {
		if _, left := indexed[a.Last]; left {
			return fmt.Sprintf("entry for producer %d refers to offset %d, which holds no abort marker",
				a.Producer, a.Last)
		}
	}
	return ""
}
