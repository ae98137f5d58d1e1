package tier

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/remote"
)

const (
	// parallelUploadsMax limits the concurrent uploads of one partition.
	parallelUploadsMax = 4
	// firstPollDelay is the first wait for the last stable offset to pass a sealed segment.
	firstPollDelay = 10 * time.Millisecond
	// discardTimeout limits the deletion of an object that will not be committed.
	discardTimeout = 5 * time.Second
)

// copyState is what the copy task remembers between its runs. A leadership, the state of a partition
// in one leader epoch of this broker, has one such task.
type copyState struct {
	// uncommitted has the uploads whose commit has an unknown outcome. The task repeats that commit,
	// which is idempotent, and neither deletes the objects nor uploads them again.
	uncommitted metadata.RemoteLogChange
	// leftOrphans is true if an upload since the last commit may have left an object behind.
	leftOrphans bool
	pollDelay   time.Duration // the last wait for the last stable offset, which doubles; 0 if none
}

// copySegments uploads the next segments of a partition and commits them. It then goes to the end of
// the queue, so that partitions with a backlog take turns. To commit is to have the controller add
// them to the remote log in the metadata. again is the delay until the next run, or notAgain.
func (m *Manager) copySegments(l *leadership) (again time.Duration, err error) {
	if len(l.copy.uncommitted.Append) == 0 {
		log, ok, err := m.tierLog(l)
		if !ok {
			return notAgain, err
		}
		due := log.Uploads(m.Env.ClusterClock().Now())
		if len(due) == 0 {
			return m.nextPoll(l, &log), nil
		}
		// Another cluster that has taken the partition over would delete the objects as garbage.
		if _, err := m.checkOwnership(l); err != nil {
			return notAgain, err
		}
		// Wait until a recent listing of the store confirms that this cluster owns the topic. An upload
		// would wait for that too, but with its files open.
		if err := m.guard.await(l.ctx, l.id.Topic, m.guard.interval); err != nil {
			return notAgain, err
		}
		err = m.uploadSegments(l, due)
		if len(l.copy.uncommitted.Append) == 0 { // otherwise the uploads that succeeded are committed first
			return m.unlessOvertaken(l, due[0].Base, err)
		}
		if end := log.Remote.End(); log.Remote.Len() > 0 && due[0].Base > end {
			m.Logger.Warn("the remote log gets a gap, which consumers skip: "+
				"this replica had deleted those records before "+
				"tiered storage was turned on, and the previous leader did not upload them",
				"partition", l.name.String(), "gap_start", int64(end), "gap_end", int64(due[0].Base))
		}
	}
	return m.commitUploads(l)
}

// nextPoll returns when to look again at a partition that has no upload due. The last stable offset
// usually passes a segment within milliseconds after it was sealed. Longer waits are left to the
// manager's periodic pass.
func (m *Manager) nextPoll(l *leadership, log *tier.Log) time.Duration {
	l.copy.pollDelay = max(2*l.copy.pollDelay, firstPollDelay)
	awaitsLastStable := len(log.Sealed) > 0 && log.Sealed[0].End > log.LastStable
	if log.CopyDisabled || !awaitsLastStable || l.copy.pollDelay >= m.interval {
		l.copy.pollDelay = 0
		return notAgain
	}
	return l.copy.pollDelay
}

// unlessOvertaken returns err, unless retention or DeleteRecords has meanwhile deleted the offset at
// which the upload began. The task then starts over.
func (m *Manager) unlessOvertaken(l *leadership, base moldau.Offset, err error) (time.Duration, error) {
	if p := m.Partitions.Get(l.id.Topic, l.id.Index); p == nil || p.LogStart() > base {
		return atOnce, nil
	}
	return notAgain, err
}

// uploadSegments uploads the first few of the given segments in parallel. It adds them to
// l.copy.uncommitted up to the first that failed, and returns the error of that one.
func (m *Manager) uploadSegments(l *leadership, due []tier.LocalSegment) (err error) {
	p := m.Partitions.Get(l.id.Topic, l.id.Index)
	if p == nil {
		return partition.ErrGone
	}
	extra := m.copies.borrow(min(len(due), parallelUploadsMax) - 1) // idle slots of the queue
	defer m.copies.release(extra)
	uploads := make([]upload, 1+extra)
	var running sync.WaitGroup
	for i := range uploads {
		m.Env.Spawn(&running, "tier upload", func() {
			uploads[i].err = m.uploadSegment(l, p, due[i], &uploads[i])
		})
	}
	running.Wait()
	change := l.change(0) // leaves the log start offset as it is
	for _, u := range uploads {
		if u.err != nil && l.ctx.Err() == nil {
			p.Stats().RemoteCopyErrors.Add(1)
		}
		if err == nil {
			err = errors.Join(u.err, l.ctx.Err())
		}
		if err == nil {
			change.Append = append(change.Append, u.segment)
			change.Epochs = appendEpochs(change.Epochs, u.epochs)
		} else if u.started {
			l.copy.leftOrphans = true
			m.discard(l.id, u.segment)
		}
	}
	l.copy.uncommitted = change
	return err
}

// upload is the outcome of uploadSegment.
type upload struct {
	started bool // the object may exist
	segment metadata.RemoteSegment
	epochs  []staterecord.EpochStart
	err     error
}

// uploadSegment stores one segment in a new object and verifies it. If the log is truncated
// meanwhile, the leader epoch has changed, and the controller rejects the commit.
func (m *Manager) uploadSegment(l *leadership, p *partition.Partition, s tier.LocalSegment, u *upload) error {
	if err := m.awaitCopyQuota(l.ctx, s.Bytes); err != nil {
		return err
	}
	p.Stats().RemoteCopyRequests.Add(1)
	log := p.Log()
	if log == nil {
		return partition.ErrOffline
	}
	e, err := log.Export(s.Base)
	if err != nil {
		return reportCorruption(p, err)
	}
	defer e.Release()
	if e.End != s.End {
		return fmt.Errorf("the segment at offset %d was compacted before its upload", s.Base)
	}
	batches := m.newSegmentReader(l.ctx, e.Region) // yields the CPU and the page cache to clients
	defer batches.close()
	// FirstOpen is the first offset of the oldest transaction that is open at End, and Snapshot the
	// producer state there. The random number makes the key of the object unique.
	object, err := remote.Build(remote.Source{
		Base:      e.Base,
		End:       e.End,
		FirstOpen: e.FirstOpen,
		Batches:   batches,
		Size:      int64(e.Len),
		Aborted:   e.Aborted,
		Snapshot:  e.Snapshot,
		Compress:  m.compress.Load(),
	}, l.epoch, randomUint64(m.Env))
	if err != nil {
		return reportCorruption(p, err)
	}
	u.started = true
	u.segment = object.Segment
	u.epochs = e.Epochs
	u.segment.Modified = s.RetainedFrom
	if err := remote.Upload(l.ctx, m.Store, l.id, object); err != nil {
		return err
	}
	p.Stats().RemoteCopyBytes.Add(int64(e.Len))
	return nil
}

// reportCorruption returns err. If the local log is corrupt, it tells the partition, so that the
// replica is replaced with a healthy copy.
func reportCorruption(p *partition.Partition, err error) error {
	if errors.Is(err, commitlog.ErrCorrupt) {
		p.ReportCorruption(err)
	}
	return err
}

// appendEpochs appends the leader epochs of the next segment, which may begin in the last epoch.
func appendEpochs(epochs, next []staterecord.EpochStart) []staterecord.EpochStart {
	if len(epochs) > 0 && len(next) > 0 && next[0].Epoch == epochs[len(epochs)-1].Epoch {
		next = next[1:]
	}
	return append(epochs, next...)
}

// awaitCopyQuota waits until remote.log.manager.copy.max.bytes.per.second allows another upload.
func (m *Manager) awaitCopyQuota(ctx context.Context, bytes int64) error {
	select {
	case m.copyQuotaTurn <- struct{}{}:
		defer func() { <-m.copyQuotaTurn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		now := m.Env.Clock.Now()
		delay := m.copyQuota.Delay(now)
		if delay == 0 {
			m.copyQuota.Record(now, int(bytes))
			return nil
		}
		if err := env.Sleep(ctx, m.Env.Clock, min(delay, time.Second)); err != nil { // the quota may be raised
			return err
		}
	}
}

// discard deletes an object that was never sent to the controller. It also does so after the end of
// the leadership, because the new leader may have listed the leftover objects already.
func (m *Manager) discard(keys remote.Partition, s metadata.RemoteSegment) {
	ctx, cancel := env.WithTimeout(m.ctx, m.Env.Clock, discardTimeout)
	defer cancel()
	_ = m.Store.Delete(ctx, keys.SegmentKey(s)) // after a failure, a later cleanup deletes it
}

// commitUploads commits l.copy.uncommitted.
func (m *Manager) commitUploads(l *leadership) (again time.Duration, err error) {
	change := l.copy.uncommitted
	codes, err := m.Controller.CommitRemoteLogs(l.ctx, []metadata.RemoteLogChange{change})
	if err != nil {
		return notAgain, fmt.Errorf("the controller has not confirmed the upload from offset %d: %w",
			change.Append[0].Base, err)
	}
	rejected := codes[0] != errcode.None
	// Objects that were never committed become garbage when the remote log passes their base
	// offset. A sweep lists the objects to find them.
	if l.copy.leftOrphans || rejected {
		l.sweepBy(m.Env.Clock.Now().Add(m.interval))
	}
	l.copy = copyState{leftOrphans: rejected}
	if rejected {
		return m.unlessOvertaken(l, change.Append[0].Base,
			fmt.Errorf("the controller has rejected the upload from offset %d: %v", change.Append[0].Base, codes[0]))
	}
	return atOnce, nil
}
