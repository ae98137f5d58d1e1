package remotereader

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/remote"
)

// Request asks for the batches from Offset up to, but excluding, UpTo.
type Request struct {
	Offset, UpTo moldau.Offset
	MaxBytes     int
	// MinOneBatch returns the first batch even if it exceeds MaxBytes (KIP-74).
	MinOneBatch bool
	// Committed also asks for the aborted transactions.
	Committed bool
	// Waiter is woken when a pending read is worth repeating. If it is nil, only the cache is read.
	Waiter *Waiter
}

// Result is the outcome of a Read. If no field is set, the next batch is too large or reaches UpTo.
type Result struct {
	// Pending is true if the read needs a download.
	Pending bool
	// Exhausted is true if there is no batch from the offset up to the local log, because compaction
	// has removed them (KAFKA-15388). The caller continues in the local log.
	Exhausted bool
	// Batches is nil or not empty. The caller must release it.
	Batches *Batches
	// Next is the offset after Batches.
	Next moldau.Offset
	// Aborted lists the aborted transactions that overlap Batches. If LocalMarkers is not 0, more may
	// have their markers in the local log, from that offset on.
	Aborted      []commitlog.AbortedTxn
	LocalMarkers moldau.Offset
}

// Read returns the cached batches of l from the one that contains the offset, or from the next one
// if compaction removed that. It does not wait. It returns an error if a download that it needs has
// just failed; the Reader has logged that.
func (r *Reader) Read(l *Log, req Request) (Result, error) {
	if req.MaxBytes <= 0 && !req.MinOneBatch {
		return Result{}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	b := &Batches{reader: r, topic: l.Name.Topic}
	res, err := r.selectLocked(l, req, b, now)
	if b.Len() > 0 && req.Committed {
		err = r.collectAbortedLocked(l, req, &res, now)
	}
	if err != nil || res.Pending || b.Len() == 0 {
		b.releaseLocked(false, now)
		res = Result{Pending: res.Pending, Exhausted: res.Exhausted}
	} else {
		res.Batches = b
	}
	if err == nil && (res.Batches != nil || res.Pending && req.Waiter != nil) {
		r.readAheadLocked(l, req, &res, now)
	}
	return res, err
}

// selectLocked fills b from consecutive cached chunks. Only the first is waited for.
func (r *Reader) selectLocked(l *Log, req Request, b *Batches, now time.Time) (Result, error) {
	res := Result{Next: req.Offset}
	missing := func(err error) (Result, error) {
		if b.Len() > 0 {
			return res, nil
		}
		return Result{Pending: err == nil}, err
	}
	for i := l.Segments.Find(req.Offset); res.Next < l.End; i++ {
		s, ok := l.segment(i)
		if !ok {
			break
		}
		index, err := r.requestLocked(item{object: l.object(s)}, req.Waiter, now)
		if index == nil {
			return missing(err)
		}
		for _, c := range index.index.Chunks[index.index.FindChunk(res.Next):] {
			e, err := r.requestLocked(item{l.object(s), c}, req.Waiter, now)
			if e == nil {
				return missing(err)
			}
			from, to, next := remote.SelectBatches(e.data, res.Next, req.UpTo, req.MaxBytes-b.Len(), req.MinOneBatch && b.Len() == 0)
			if to > from {
				b.addLocked(e, from, to)
			}
			res.Next, req.Waiter = next, nil
			if to < len(e.data) || next >= min(l.End, req.UpTo) || b.Len() >= req.MaxBytes {
				return res, nil
			}
		}
	}
	res.Exhausted = b.Len() == 0
	return res, nil
}

// collectAbortedLocked adds the aborted transactions to res. Their markers are in the segments that
// were read, or in later ones as long as a transaction of the batches is still open.
func (r *Reader) collectAbortedLocked(l *Log, req Request, res *Result, now time.Time) error {
	for i := l.Segments.Find(req.Offset); ; i++ {
		s, ok := l.segment(i)
		if !ok {
			res.LocalMarkers = l.Segments.At(i - 1).End
			return nil
		}
		switch e, err := r.requestLocked(item{object: l.object(s)}, req.Waiter, now); {
		case err != nil:
			return err
		case e == nil:
			res.Pending = true // continue, so that the missing indexes are downloaded in parallel
		default:
			res.Aborted = e.index.AppendAborted(res.Aborted, req.Offset, res.Next)
		}
		if s.FirstOpen >= res.Next {
			return nil
		}
	}
}

// Batches refers to complete batches in the cache. It is not safe for concurrent use.
type Batches struct {
	reader *Reader
	topic  string
	pieces []piece
	bytes  int
	sent   bool // the last byte has been read
}

// piece is the bytes [from, to) of a chunk. They begin at byte at of their Batches.
type piece struct {
	entry        *entry // may have been evicted
	at, from, to int
}

// Len returns the size of the batches in bytes. It is 0 for nil.
func (b *Batches) Len() int {
	if b == nil {
		return 0
	}
	return b.bytes
}

func (b *Batches) addLocked(e *entry, from, to int) {
	e.responses++
	b.pieces = append(b.pieces, piece{e, b.bytes, from, to})
	b.bytes += to - from
}

// Copy fills dst with the bytes from position at on, which must exist. It waits for a download only
// if a chunk was evicted because its lease expired.
func (b *Batches) Copy(ctx context.Context, dst []byte, at int) error {
	if at < 0 || at+len(dst) > b.bytes {
		return io.ErrUnexpectedEOF
	}
	i, found := slices.BinarySearchFunc(b.pieces, at, func(p piece, at int) int { return p.at - at })
	if !found {
		i--
	}
	for ; len(dst) > 0; i++ {
		p := &b.pieces[i]
		if err := b.pin(ctx, p); err != nil {
			return err
		}
		n := copy(dst, p.entry.data[p.from+at-p.at:p.to])
		b.reader.unpin(p.entry)
		dst, at = dst[n:], at+n
	}
	b.sent = at == b.bytes
	return nil
}

func (b *Batches) pin(ctx context.Context, p *piece) error {
	r := b.reader
	r.mu.Lock()
	cached := p.entry.state == loaded
	if cached {
		p.entry.pins++
	} else {
		r.mu.stats.Reloads++
	}
	r.mu.Unlock()
	if cached {
		return nil
	}
	return r.await(ctx, p.entry.item, func(e *entry) {
		p.entry, e.pins, e.responses = e, e.pins+1, e.responses+1
	})
}

func (r *Reader) unpin(e *entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.pins--
}

// Release lets the cache evict the chunks. Call it once. It does nothing for nil.
func (b *Batches) Release() {
	if b == nil {
		return
	}
	r := b.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if b.sent {
		r.topicLocked(b.topic).Bytes += int64(b.bytes)
	}
	b.releaseLocked(b.sent, now)
	r.dispatchLocked(now)
}

// releaseLocked drops the references. If the batches were sent, it shortens the leases.
func (b *Batches) releaseLocked(sent bool, now time.Time) {
	for _, p := range b.pieces {
		switch p.entry.responses--; {
		case sent && p.to < int(p.entry.chunk.Len):
			p.entry.shortenLease(now.Add(partialLease))
		case sent:
			p.entry.shortenLease(now)
		}
	}
	b.pieces = nil
}
