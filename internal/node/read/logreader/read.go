package logreader

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/read/remotereader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Position says where to read one partition, and how much.
type Position struct {
	Offset           moldau.Offset
	LeaderEpoch      ident.LeaderEpoch // the client's current leader epoch, or NoEpoch
	LastFetchedEpoch ident.LeaderEpoch // epoch of the client's last record, or NoEpoch (KIP-595)
	MaxBytes         int               // of this partition
}

// Result is the outcome of reading one partition. Its records are in Region, a byte range of a local
// segment, in Batches or in Parts. The caller must release them, after sending them or with Release.
type Result struct {
	partition.ReadResult
	// Batches holds the records if they are from the remote log, and is nil otherwise.
	Batches *remotereader.Batches
	// Parts holds the records if the fetch's View has selected them.
	Parts []Records
	// PreferredReplica is the broker that the consumer should read from instead, or NoBroker.
	PreferredReplica ident.BrokerID

	remoteEnd     moldau.Offset    // the offset after Batches
	remoteWritten moldau.Timestamp // of the segments of Batches
	partBytes     int              // the size of Parts
	hasMore       bool             // records follow Parts, so waiting would not add any
	isIdle        bool             // Parts has no record, and only leads to the end offset
}

// LocalResult returns the Result of a read of the local log.
func LocalResult(res partition.ReadResult) Result {
	return Result{ReadResult: res, PreferredReplica: ident.NoBroker}
}

// ErrorResult returns a Result that carries only an error code.
func ErrorResult(code errcode.Code) Result { return LocalResult(partition.ErrorResult(code)) }

// Bytes returns the size of the records.
func (r *Result) Bytes() int { return r.Region.Len + r.Batches.Len() + r.partBytes }

// CountedBytes returns the bytes that count towards MinBytes.
func (r *Result) CountedBytes() int {
	if r.isIdle {
		return 0
	}
	return r.Bytes()
}

// next returns the offset after Region or Batches.
func (r *Result) next() moldau.Offset {
	if r.Batches != nil {
		return r.remoteEnd
	}
	return r.Region.Next
}

// Written returns the time from which retention counts for the records, or 0 if there are none.
func (r *Result) Written() moldau.Timestamp {
	if r.Region.Len > 0 {
		return r.Region.Written()
	}
	return r.remoteWritten
}

func (r *Result) addPart(part Records) {
	r.Parts = append(r.Parts, part)
	r.partBytes += part.Len()
}

// Release releases the records of a result that is not sent.
func (r *Result) Release() {
	r.Region.Release()
	r.Batches.Release()
	for _, part := range r.Parts {
		part.Release()
	}
}

// IsUrgent reports whether the result must be returned without waiting for MinBytes (W-45). It is
// true for records from the remote log, because more of them exist. It is false for a failed
// download: clients retry at once, and would flood the broker during an outage of the store.
func (r *Result) IsUrgent() bool {
	hasLocalError := r.Code != errcode.None && r.Remote == nil // Remote is set for an offset in the remote log
	isRedirect := r.PreferredReplica != ident.NoBroker
	return hasLocalError || r.Diverging || isRedirect || r.Batches != nil || (r.hasMore && !r.isIdle)
}

// Read locates the records of one partition in the tier that has the offset. It does not wait.
//
// If ready is false, the result is an error that is worth waiting out: the leader is still loading
// its log, and wakes the fetches that watch the partition when it has finished.
func (f *Fetch) Read(p *partition.Partition, at Position) (r Result, ready bool) {
	if p.IsLeader() && f.Broker.HasLostLeadership(p.ID, p.Name.Partition) {
		return ErrorResult(errcode.NotLeaderOrFollower), true
	}
	if p.Loading() {
		return ErrorResult(errcode.NotLeaderOrFollower), !p.IsLeader()
	}
	req := f.ReadRequest(at)
	req.AnyReplica = f.AnyReplica || (f.InSyncReplica && p.Leadership().IsInSync())
	if f.View == AsStored {
		f.read(&r, p, req)
	} else {
		f.readView(&r, p, req)
	}
	return r, true
}

// ReadRequest returns the read at a position that fits into the rest of the response. It is for a
// caller that reads the partition itself, as it must for a follower.
func (f *Fetch) ReadRequest(at Position) partition.ReadRequest {
	room := max(f.MaxBytes-f.bytes, 0) // f.bytes is the size of the records in the response so far
	return partition.ReadRequest{
		Offset:           at.Offset,
		Epoch:            at.LeaderEpoch,
		LastFetchedEpoch: at.LastFetchedEpoch,
		MaxBytes:         min(max(at.MaxBytes, 0), room),
		MinOneBatch:      f.bytes == 0,
		Committed:        f.ReadCommitted,
	}
}

// read sets r to the result of req.
func (f *Fetch) read(r *Result, p *partition.Partition, req partition.ReadRequest) {
	*r = LocalResult(p.Read(req))
	// This broker may have been replaced as the leader without knowing it. The usual errors would
	// make the consumer reset an offset that the next leader may have.
	if isAheadOfLog(p, req.Offset, r) && f.Broker.MayBeDeposed(p.ID, p.Name.Partition) {
		*r = ErrorResult(errcode.NotLeaderOrFollower)
		return
	}
	if f.Rack != "" && r.Code == errcode.None && !r.Diverging {
		f.redirectToRack(r, p, req.Offset)
	}
	if r.Remote != nil {
		f.readRemote(r, p, req)
	}
}

// isAheadOfLog reports whether r tells a consumer at offset that it has read records that p lacks.
func isAheadOfLog(p *partition.Partition, offset moldau.Offset, r *Result) bool {
	if r.Code != errcode.OffsetOutOfRange {
		return r.Diverging
	}
	// An offset that is out of range and not below the log start is beyond the log end.
	log := p.Log()
	return log != nil && offset >= log.Start()
}

// redirectToRack replaces the records of r with a preferred read replica, if the consumer can reach
// a follower in its rack that has the offset.
func (f *Fetch) redirectToRack(r *Result, p *partition.Partition, offset moldau.Offset) {
	im := f.Broker.Image()
	id := p.ReadReplica(f.Rack, offset, im)
	if id == ident.NoBroker {
		return
	}
	follower := im.Broker(id)
	if follower == nil {
		return
	}
	if _, ok := follower.Endpoint(f.Listener); !ok {
		return
	}
	r.Region.Release()
	r.ReadResult = partition.ReadResult{
		HighWatermark:    r.HighWatermark,
		LastStableOffset: r.LastStableOffset,
		LogStartOffset:   r.LogStartOffset,
	}
	r.PreferredReplica = id
}
