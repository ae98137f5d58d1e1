package commitlog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// correctOpenTxns corrects t, the result of a replay of v up to t.end, for the markers that
// compaction has removed. Recovery, truncations and exports all call it.
//
// A transaction may be open in a snapshot although its marker has been removed since. The replay
// then leaves it open, and takes the producer's next transaction for its continuation. A marker is
// removed only after all batches of its transaction, so what is really open begins with the
// producer's first remaining batch. Without such a batch nothing is open.
func (l *Log) correctOpenTxns(t *producerTable, v *view) error {
	// A truncation may have lowered the first dirty offset, even to 0.
	mayBeCompacted := l.FirstDirty() > 0 || l.cfg.Load().CompactEnabled
	if !mayBeCompacted {
		return nil
	}
	var corruption error
	for _, txn := range slices.Clone(t.open) {
		p := t.byID[txn.id]
		start, err := l.remainingTxnStart(v, p, t.end)
		if errors.Is(err, ErrCorrupt) { // the corrupt batch may belong to the transaction
			corruption = errors.Join(corruption, fmt.Errorf("kept the transaction of producer %d open: %w", p.id, err))
			continue
		}
		if err != nil {
			return fmt.Errorf("find the open transaction of producer %d: %w", p.id, err)
		}
		t.setTxnStart(p, start)
	}
	if corruption != nil {
		l.unreportedCorruption.Store(&corruption)
	}
	return nil
}

// TakeCorruption returns, once, the corrupt data that Open, a truncation or an export has last come
// across without failing, or nil. It may be called from any goroutine.
func (l *Log) TakeCorruption() error {
	if err := l.unreportedCorruption.Swap(nil); err != nil {
		return *err
	}
	return nil
}

// remainingTxnStart returns the first offset of the transaction that p has open at offset end, or
// noOffset if compaction has left nothing of it.
func (l *Log) remainingTxnStart(v *view, p *producer, end moldau.Offset) (moldau.Offset, error) {
	if p.txnStart >= v.start {
		isConfirmed, err := l.indexLeadsToFirstBatch(v, p)
		if err != nil || isConfirmed {
			return p.txnStart, err
		}
		if p.windowLen > 0 { // the producer has no data after its latest batch
			end = min(end, p.window[p.windowLen-1].last+1)
		}
		return l.findTxnBatch(v, p.id, p.txnStart, end)
	}
	// The first batches may be in the remote log, so the start must not move. The transaction has
	// ended only if compaction has passed it, and the log has neither a batch nor a marker for it.
	if p.txnStart >= l.FirstDirty() {
		return p.txnStart, nil
	}
	// In the segment that contains the log start offset, the batches below that offset keep their
	// marker too. An earlier segment may have been deleted, and brought back by a crash.
	from := max(p.txnStart, v.segs[v.find(v.start)].base)
	found, err := l.findTxnBatch(v, p.id, from, v.tail.end().next)
	if err != nil || found == noOffset {
		return noOffset, err
	}
	return p.txnStart, nil
}

// lowerFirstDirty lowers the first dirty offset to the log end offset or the start of an open
// transaction.
func (l *Log) lowerFirstDirty(to moldau.Offset) {
	l.firstDirty.Store(int64(min(l.FirstDirty(), to)))
}

// correctReopenedTxns is correctOpenTxns for a truncation. That may have removed the marker of a
// transaction that began below the log start offset, and nothing tells such a transaction from an
// ended one. The first dirty offset is therefore lowered first, which keeps both kinds open.
func (l *Log) correctReopenedTxns(v *view) error {
	open := l.producers.open
	if len(open) > 0 && open[0].first < v.start {
		l.lowerFirstDirty(open[0].first)
	}
	return l.correctOpenTxns(&l.producers, v)
}

// indexLeadsToFirstBatch reports whether the offset index leads to the first batch of the open
// transaction of p, which is the usual case. An index has no checksum, so false proves nothing.
func (l *Log) indexLeadsToFirstBatch(v *view, p *producer) (bool, error) {
	found := false
	err := l.walkHeadersFrom(v, v.find(p.txnStart), p.txnStart, func(_ int64, h record.Batch) bool {
		found = h.BaseOffset() == p.txnStart && isTxnBatchOf(h, p.id)
		return false
	})
	if errors.Is(err, ErrCorrupt) { // only the index may be damaged
		return false, nil
	}
	return found, err
}

// findTxnBatch returns the base offset of the producer's first transactional batch or marker between
// the offsets from and end, or noOffset. It reads only batch headers, and each segment from its
// beginning, so that a damaged index cannot hide a batch.
func (l *Log) findTxnBatch(v *view, id ident.ProducerID, from, end moldau.Offset) (moldau.Offset, error) {
	found := noOffset
	visit := func(_ int64, h record.Batch) (wantsMore bool) {
		if h.BaseOffset() >= end {
			return false
		}
		if h.LastOffset() >= from && isTxnBatchOf(h, id) {
			found = h.BaseOffset()
		}
		return found == noOffset
	}
	for i := v.find(from); i < len(v.segs) && v.segs[i].base < end; i++ {
		err := l.walkHeadersFrom(v, i, v.segs[i].base, visit)
		if err != nil || found != noOffset {
			return found, err
		}
	}
	return noOffset, nil
}

// isTxnBatchOf reports whether h is the header of a transactional batch or a marker of the producer.
func isTxnBatchOf(h record.Batch, id ident.ProducerID) bool {
	isRemovedMarker := h.IsControl() && h.Count() == 0
	return h.ProducerID() == id && h.IsTransactional() && !isRemovedMarker
}

// walkHeadersFrom calls fn with each batch header of segment i from offset from on, until fn returns
// false. It uses the index only if from is above the base offset of the segment.
func (l *Log) walkHeadersFrom(v *view, i int, from moldau.Offset, fn func(pos int64, h record.Batch) bool) error {
	s := v.segs[i]
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	buf := l.pools.readBuffers.get()
	defer l.pools.readBuffers.put(buf)
	end := v.bounds(i)
	first, err := l.locate(v, i, from, end, buf)
	if err != nil {
		return err
	}
	return buf.walkHeaders(s, first.pos, end, fn)
}
