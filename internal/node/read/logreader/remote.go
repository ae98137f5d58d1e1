package logreader

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/node/read/remotereader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/remote"
)

// extraDownloads is how many more partitions a fetch waits for than its response has room for. The
// limit keeps a consumer of many partitions from downloading chunks that are evicted unread.
const extraDownloads = 16

// remoteState is the state of a fetch that reads from the remote log.
type remoteState struct {
	waiter   remotereader.Waiter
	deadline time.Time // from remote.fetch.max.wait.ms
	pending  int       // partitions that waited for a download in the current attempt
}

// RemoteLog returns the part of t that only the remote log has.
func RemoteLog(p *partition.Partition, t partition.Tiers) *remotereader.Log {
	return &remotereader.Log{
		Partition: remote.Partition{Topic: p.ID, Index: p.Name.Partition},
		Name:      p.Name,
		Segments:  t.Remote,
		End:       t.LocalStart,
	}
}

// readRemote completes a result whose records are in the remote log. It does not wait: if they are
// not cached, the result stays empty, and the end of the download wakes the fetch.
func (f *Fetch) readRemote(r *Result, p *partition.Partition, req partition.ReadRequest) {
	if f.remote == nil {
		wait := min(f.Broker.Remote.Settings().FetchMaxWait, MaxWait)
		f.remote = &remoteState{deadline: f.Arrived.Add(wait)}
		f.remote.waiter.Wake = f.Ready.Interrupt
	}
	tiers := *r.Remote // the remote segments and the local log, as the local read saw them
	read := remotereader.Request{
		Offset:      req.Offset,
		UpTo:        r.End,
		MaxBytes:    req.MaxBytes,
		MinOneBatch: req.MinOneBatch,
		Committed:   req.Committed,
	}
	// A download fetches a segment in chunks. Without a waiter, only the cached ones are read.
	downloadsMax := f.MaxBytes/remote.ChunkBytes + extraDownloads
	if f.remote.pending < downloadsMax {
		read.Waiter = &f.remote.waiter
	}
	res, err := f.Broker.Remote.Read(RemoteLog(p, tiers), read)
	// A transaction in these batches may have its abort marker in the local log. LocalMarkers is then
	// the offset from which to look there, and otherwise 0.
	needsLocalMarkers := res.LocalMarkers > 0
	if err == nil && needsLocalMarkers {
		var local []commitlog.AbortedTxn
		local, err = tiers.Local.AbortedIn(res.LocalMarkers, res.Next)
		res.Aborted = append(res.Aborted, local...)
	}
	switch {
	case res.Exhausted: // compaction has removed the rest of the remote log
		req.Offset = tiers.LocalStart
		req.LastFetchedEpoch = ident.NoEpoch
		f.read(r, p, req)
	case needsLocalMarkers && (tiers.Changed() || p.Log() != tiers.Local): // the markers may be gone
		res.Batches.Release()
		f.read(r, p, req)
	case err != nil:
		res.Batches.Release()
		if needsLocalMarkers { // otherwise the error is from Remote.Read, which has logged it
			f.Broker.Logger.Error("cannot list aborted transactions for a remote read",
				"partition", p.Name.String(), "error", err)
		}
		*r = ErrorResult(errcode.KafkaStorageError)
		// With Remote set, this error does not complete the fetch at once, because the client would
		// retry immediately. The fetch waits, but no longer than remote.fetch.max.wait.ms.
		r.Remote = &tiers
		if f.remote.deadline.Before(f.Deadline) {
			f.Deadline = f.remote.deadline
		}
	case res.Pending:
		f.remote.pending++
	default:
		slices.SortFunc(res.Aborted, func(a, b commitlog.AbortedTxn) int { return cmp.Compare(a.First, b.First) })
		r.Batches = res.Batches
		r.remoteEnd = res.Next
		r.remoteWritten = retentionTime(tiers.Remote, req.Offset, res.Next)
		r.Aborted = res.Aborted
	}
}

// retentionTime returns the latest time from which retention counts for the offsets from first to before end.
func retentionTime(log *metadata.RemoteLog, first, end moldau.Offset) (latest moldau.Timestamp) {
	for i := log.Find(first); i < log.Len() && log.At(i).Base < end; i++ {
		latest = max(latest, tier.RetentionTime(log.At(i)))
	}
	return latest
}

// extendWaitForRemote lets a fetch that would be empty wait for its downloads until
// remote.fetch.max.wait.ms, even if the client asked for a shorter wait (O-43). From then on, any
// record completes it.
func (f *Fetch) extendWaitForRemote() bool {
	awaitsDownload := f.remote != nil && f.remote.pending > 0
	if !awaitsDownload || f.bytes > 0 {
		return false
	}
	if !f.Broker.Clock.Now().Before(f.remote.deadline) {
		return false
	}
	f.Deadline = f.remote.deadline
	f.MinBytes = 1
	return true
}

// RemoteSegmentEnd returns the end of the remote segment that holds offset, at most the local log
// start offset. A share group can continue there while that segment cannot be downloaded. r must be
// the result of a read at that offset, with Remote set.
func (r *Result) RemoteSegmentEnd(offset moldau.Offset) moldau.Offset {
	segments := r.Remote.Remote
	if i := segments.Find(offset); i < segments.Len() {
		return min(segments.At(i).End, r.Remote.LocalStart)
	}
	return r.Remote.LocalStart
}
