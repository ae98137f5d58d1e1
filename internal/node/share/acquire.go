package share

import (
	"cmp"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

const (
	// readBytesMax limits one read of a partition, except for its first batch.
	readBytesMax = 8 << 20
	// readsMax limits the reads of a partition in one attempt that find nothing to deliver, such as
	// those of aborted transactions.
	readsMax = 16
)

// scratch is the memory for examining one read. scan says where the read starts, and collects the
// records in it that can be delivered.
type scratch struct {
	scan    share.Scan
	batches []batchBounds
}

// batchBounds locates one batch of a read.
type batchBounds struct {
	base, last moldau.Offset
	from, to   int   // bytes
	count      int32 // of its records
	crc        uint32
}

// scratchPool recycles scratch values.
type scratchPool struct{ pool sync.Pool }

func (p *scratchPool) get() *scratch {
	if s, ok := p.pool.Get().(*scratch); ok {
		s.scan.SkipBelow = 0 // forgets the remote segments that its last user has skipped
		return s
	}
	return new(scratch)
}

func (p *scratchPool) put(s *scratch) { p.pool.Put(s) }

// acquireFrom adds the available records of one partition to the response. Waiting fetches take turns,
// and with ignoresTurn this one may overtake them.
func (f *fetch) acquireFrom(s *source, ignoresTurn bool) errcode.Code {
	memory := f.op.manager.scratches.get()
	defer f.op.manager.scratches.put(memory)
	before := f.records // the number that the fetch has acquired
	firstError := errcode.None
	for reads := 0; reads < readsMax; {
		// beginRead points the scan at the next records. It is false if there are none for this
		// fetch.
		if !s.partition.beginRead(s.waiter, ignoresTurn, f.recordsMax-f.records, &memory.scan) {
			return firstError
		}
		skipBelow := memory.scan.SkipBelow
		again, code := f.readAndAcquire(s, memory)
		firstError = cmp.Or(firstError, code)
		switch {
		case f.records > before:
			return errcode.None
		case !again:
			return firstError
		case memory.scan.SkipBelow == skipBelow:
			// A read that has skipped an unavailable remote segment does not count. The limited range
			// of offsets in flight bounds the number of those.
			reads++
		}
	}
	f.ready.Interrupt() // the next attempt continues, and finds a lasting error again
	return errcode.None
}

// read locates the batches for a scan. The caller must release them.
func (f *fetch) read(sp *sharePartition, scan *share.Scan) logreader.Result {
	f.reader.ReadCommitted = scan.ReadCommitted
	// The second result is false only while the log is loading, and a share partition is opened
	// only on a loaded one.
	result, _ := f.reader.Read(sp.replica, sp.positionAt(scan.Offset, readBytesMax))
	return result
}

func (sp *sharePartition) positionAt(offset moldau.Offset, maxBytes int) logreader.Position {
	return logreader.Position{
		Offset:           offset,
		LeaderEpoch:      sp.leadership.Epoch,
		LastFetchedEpoch: ident.NoEpoch,
		MaxBytes:         maxBytes,
	}
}

// readAndAcquire makes one read. again is true if that acquired nothing, but another one may.
func (f *fetch) readAndAcquire(s *source, memory *scratch) (again bool, code errcode.Code) {
	sp := s.partition
	read := f.read(sp, &memory.scan)
	defer read.Release()
	// A remote segment is skipped if its download has failed. Newer records wait for a running one to
	// keep their order, unless it is for a redriven record: an archived one that an operator has made
	// deliverable again, and that is out of order anyway.
	isUnavailable := read.Remote != nil && read.Bytes() == 0 && (read.Code != errcode.None || memory.scan.IsRedriven)
	switch {
	case isUnavailable:
		memory.scan.SkipBelow = read.RemoteSegmentEnd(memory.scan.Offset)
		return true, sp.clientCode(read.Code)
	case read.Code == errcode.OffsetOutOfRange: // the records were deleted just now
		return true, errcode.None
	case read.Code != errcode.None || read.Bytes() == 0:
		return false, sp.clientCode(read.Code)
	}
	if err := sp.examine(&read, memory); err != nil {
		return false, sp.readFailed(err)
	}
	acquisition := sp.acquire(f.op.session.member, f.limits.Mode, &memory.scan)
	sp.wake.Notify() // its goroutine stores the new state
	if acquisition.Records == 0 {
		return true, errcode.None
	}
	r := f.op.result(s.entry.id)
	r.Replica = sp.replica
	r.Acquired = acquisition.Ranges
	r.Records = sp.selectRecords(&read, memory.batches, acquisition)
	r.partition = sp
	r.acquisition = acquisition
	r.acquisition.Terms = f.op.request.Terms
	f.records += acquisition.Records
	for _, records := range r.Records {
		f.reader.AddRecords(records)
	}
	// The read-ahead of the remote log continues after the acquired records.
	f.reader.ContinueAt(sp.replica, &read, r.Acquired[len(r.Acquired)-1].Last+1)
	// A session reports an error of a partition only if it differs from the last outcome.
	f.op.session.noteCode(s.entry, errcode.None)
	return false, errcode.None
}

// clientCode converts the error of a read. The read has used the share partition's leader epoch, so
// an error about that epoch would mean nothing to the client.
func (sp *sharePartition) clientCode(code errcode.Code) errcode.Code {
	if code != errcode.None && !sp.isLed() {
		return errcode.NotLeaderOrFollower
	}
	return code
}

// readFailed logs why batches that were located cannot be read, and returns the error for the
// client.
func (sp *sharePartition) readFailed(err error) errcode.Code {
	if sp.ctx.Err() != nil || !sp.isLed() {
		return errcode.NotLeaderOrFollower
	}
	if sp.manager.failureLog.AllowN(sp.now(), 1) {
		sp.manager.opt.Logger.Error("share partition cannot read its records",
			"group", sp.key.Group, "partition", sp.replica.Name.String(), "error", err)
	}
	return errcode.KafkaStorageError
}

// examine passes the batches of a read to the scan until that has enough, and notes where they are.
func (sp *sharePartition) examine(read *logreader.Result, memory *scratch) error {
	scan := &memory.scan
	scan.Aborted = scan.Aborted[:0]
	for _, txn := range read.Aborted {
		scan.Aborted = append(scan.Aborted, share.AbortedTxn{Producer: txn.Producer, First: txn.First, Last: txn.Last})
	}
	memory.batches = memory.batches[:0]
	pos := 0
	return read.Scan(sp.ctx, sp.replica, scan.NeedsRecords, func(b record.Batch) bool {
		bounds := batchBounds{
			base:  b.BaseOffset(),
			last:  b.LastOffset(),
			from:  pos,
			to:    pos + b.Size(),
			count: b.Count(),
			crc:   b.CRC(),
		}
		memory.batches = append(memory.batches, bounds)
		pos = bounds.to
		return scan.Add(b, &sp.manager.codecs)
	})
}

// hasMinBytes reports whether the partitions have MinBytes from their first available records on.
// It acquires nothing, because locks would run while the fetch waits.
func (f *fetch) hasMinBytes() bool {
	memory := f.op.manager.scratches.get()
	defer f.op.manager.scratches.put(memory)
	f.reader.BeginAttempt()
	for i := range f.entries {
		// source opens the partition on the first visit.
		s := f.source(i)
		const ignoresTurn = true
		if !f.isUsable(s) || !s.partition.beginRead(s.waiter, ignoresTurn, f.limits.MaxRecords, &memory.scan) {
			continue
		}
		read := f.read(s.partition, &memory.scan)
		f.reader.Add(&read)
		isCutShort := read.Region.Len > 0 && read.Region.Next < read.End // by a limit, or the end of a segment
		read.Release()
		// A read from the remote log is urgent, because more records follow it.
		if isCutShort || read.IsUrgent() || f.reader.Bytes() >= f.limits.MinBytes {
			return true
		}
	}
	return false
}
