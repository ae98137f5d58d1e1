package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/remotereader"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/remote"
)

// extraDownloads is how many more partitions a fetch waits for than its response has room for. The
// limit keeps a consumer of many partitions from downloading chunks that are evicted unread.
const extraDownloads = 16

// remoteFetch is the state of a fetch that reads from the remote log.
type remoteFetch struct {
	waiter   remotereader.Waiter
	deadline time.Time // from remote.fetch.max.wait.ms
	pending  int       // partitions that waited for a download in the current attempt
}

func (r *remoteFetch) reset() {
	if r != nil {
		r.pending = 0
	}
}

// remoteLog returns the part of t that only the remote log has.
func remoteLog(p *partition.Partition, t partition.Tiers) *remotereader.Log {
	return &remotereader.Log{
		Partition: remote.Partition{Topic: p.ID, Index: p.Name.Partition},
		Name:      p.Name,
		Segments:  t.Remote,
		End:       t.LocalStart,
	}
}

// readRemote completes a result whose records are in the remote log. It does not wait: if they are
// not cached, the result stays empty, and the end of the download wakes the fetch.
func (f *fetchOp) readRemote(r *partitionResult, req partition.ReadRequest) {
	if f.remote == nil {
		f.remote = &remoteFetch{deadline: f.arrived.Add(min(f.handlers.Remote.Settings().FetchMaxWait, maxWait))}
		f.remote.waiter.Wake = f.partitions.ready.Interrupt
	}
	tiers := *r.res.Remote
	read := remotereader.Request{
		Offset:      req.Offset,
		UpTo:        r.res.End,
		MaxBytes:    req.MaxBytes,
		MinOneBatch: req.MinOneBatch,
		Committed:   req.Committed,
	}
	if f.remote.pending < f.maxBytes/remote.ChunkBytes+extraDownloads {
		read.Waiter = &f.remote.waiter
	}
	res, err := f.handlers.Remote.Read(remoteLog(r.part, tiers), read)
	if err == nil && res.LocalMarkers > 0 {
		var local []commitlog.AbortedTxn
		local, err = tiers.Local.AbortedIn(res.LocalMarkers, res.Next)
		res.Aborted = append(res.Aborted, local...)
	}
	switch {
	case res.Exhausted:
		req.Offset = tiers.LocalStart
		req.LastFetchedEpoch = ident.NoEpoch
		f.readRecords(r, req)
	case res.LocalMarkers > 0 && (tiers.Changed() || r.part.Log() != tiers.Local):
		res.Batches.Release()
		f.readRecords(r, req)
	case err != nil:
		res.Batches.Release()
		if res.LocalMarkers > 0 {
			f.handlers.Logger.Error("cannot list aborted transactions for a remote read",
				"partition", r.part.Name.String(), "error", err)
		}
		r.res = partition.ErrorResult(errcode.KafkaStorageError)
		r.res.Remote = &tiers
		if f.remote.deadline.Before(f.deadline) {
			f.deadline = f.remote.deadline
		}
	case res.Pending:
		f.remote.pending++
	default:
		slices.SortFunc(res.Aborted, func(a, b commitlog.AbortedTxn) int { return cmp.Compare(a.First, b.First) })
		r.batches, r.res.Aborted = res.Batches, res.Aborted
	}
}

// readRecords reads a partition for a consumer from the tier that has the offset.
func (f *fetchOp) readRecords(r *partitionResult, req partition.ReadRequest) {
	r.res, r.redirect = f.readForConsumer(r.part, req)
	if r.res.Remote != nil {
		f.readRemote(r, req)
	}
}

// extendWaitForRemote lets a fetch that would be empty wait for its downloads until
// remote.fetch.max.wait.ms, even if the client asked for a shorter wait (O-43). From then on, any
// record completes it.
func (f *fetchOp) extendWaitForRemote() bool {
	isOnlyRemote := f.remote != nil && f.remote.pending != 0 && f.bytes <= 0
	if !isOnlyRemote || !f.handlers.Env.Clock.Now().Before(f.remote.deadline) {
		return false
	}
	f.deadline, f.minBytes = f.remote.deadline, 1
	return true
}

func (f *fetchOp) stopWaitingForRemote() {
	if f.remote != nil {
		f.handlers.Remote.Forget(&f.remote.waiter)
	}
}
