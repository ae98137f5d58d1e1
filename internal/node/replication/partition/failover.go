package partition

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// snapshot returns the partition's offsets in the last snapshot of its mirror, and false if it has
// none. A mirror copies topics from another cluster, the source. A snapshot holds the source's
// offsets at a moment when no transaction had only some of its markers. A consistent failover
// truncates the logs to it (docs/internals/mirrors.md).
func (p *Partition) snapshot() (staterecord.PartitionSnapshot, bool) {
	return p.Settings().Mirror.PartitionSnapshot(p.Name.Partition)
}

// limitStable returns the last stable offset of a log whose transactions below stable have ended.
// It hides from read_committed consumers the records that a consistent failover could still remove.
func (p *Partition) limitStable(stable moldau.Offset) moldau.Offset {
	// The limit ends once a failover has happened and the log has been truncated for it.
	if s, ok := p.snapshot(); ok && replica.LimitsStable(p.log.Load(), s) {
		return min(stable, max(s.Stable, p.LogStart()))
	}
	return stable
}

// LimitMirroredStart returns how far the log start offset may follow that of the source. A failover
// also returns the consumer groups to their offsets at the time of the snapshot. They may then need
// records that the source has deleted since, so those from s.Start on are kept.
//
// A full disk lifts the limit, because the mirror could otherwise never reach a later snapshot.
func (p *Partition) LimitMirroredStart(source moldau.Offset) moldau.Offset {
	if s, ok := p.snapshot(); ok && !p.isDiskFull() {
		return min(source, s.Start)
	}
	return source
}

// suspendForFailoverLocked makes a leader reject requests until it has truncated its log to the snapshot
// of a consistent failover. It returns false if the log has nothing to truncate.
func (p *Partition) suspendForFailoverLocked(l Leadership) (notifications, bool) {
	s, _ := p.snapshot()
	end, ok := replica.FailoverEnd(p.log.Load(), s)
	if !ok {
		return notifications{}, false
	}
	// This reuses the steps that replace a log with an empty one at the end of the remote log in
	// tiered storage. With keepsPrefix, they only truncate it to end.
	return p.suspendLocked(l, remoteRestart{at: end, keepsPrefix: true}), true
}

// CopiedEnd returns the end of the records that the mirror has copied into the log. It differs from the
// log end offset once a consistent failover has appended abort markers.
func (p *Partition) CopiedEnd() moldau.Offset {
	s, _ := p.snapshot()
	// FailoverEpoch is the first leader epoch after the failover. Before one it is 0, which makes
	// the argument NoEpoch.
	return p.epochEnd(s.FailoverEpoch - 1)
}

// IntactEnd returns the end offset of the leader epoch in which the mirror has committed its
// snapshot. The log reached the snapshot's end in that epoch, so a lower result means that it has
// lost records since. Those that a later leader has copied again do not count, because the source
// may have deleted or compacted some of them meanwhile.
func (p *Partition) IntactEnd() moldau.Offset {
	s, ok := p.snapshot()
	if !ok {
		return p.epochEnd(ident.NoEpoch)
	}
	return p.epochEnd(s.Epoch)
}

// epochEnd returns where the records up to a leader epoch end. That is the log end offset for NoEpoch, and -1
// if the partition has no log.
func (p *Partition) epochEnd(epoch ident.LeaderEpoch) moldau.Offset {
	log := p.Log()
	if log == nil {
		return -1
	}
	if _, end := log.EpochEnd(epoch); end >= 0 {
		return end
	}
	return log.End()
}
