package tier

import (
	"time"

	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/remote"
)

// applyLocalRetention deletes the local segments that are past local.retention.ms or
// local.retention.bytes. It first looks for the object that replaces the newest of them, so nothing is
// deleted while the store is down, or if this broker uses another store than the leader.
func (m *Manager) applyLocalRetention(p *partition.Partition) (again time.Duration, err error) {
	s, ok := p.SegmentToVerify(m.Env.Clock.Now())
	if !ok {
		return done, nil
	}
	if err := remote.CheckSize(m.ctx, m.Store, keysOf(p), s); err != nil {
		if !p.RemoteLog().Contains(s) { // retention has dropped it meanwhile
			return 0, nil
		}
		return done, err
	}
	// The deletion syncs unflushed segments with the partition's mutex held, which would delay appends.
	if log := p.Log(); log != nil && log.RecoveryPoint() < s.End {
		_ = p.Flush() // the deletion meets the same error
	}
	_, err = p.ApplyLocalRetention(m.Env.Clock.Now(), s)
	return done, err
}

// downloadSnapshot gives a replica the producer snapshot that it needs to restart from the remote log.
func (m *Manager) downloadSnapshot(p *partition.Partition) (again time.Duration, err error) {
	s, ok := p.WantedSnapshot()
	if !ok {
		return done, nil
	}
	p.Stats().RemoteSnapshotRequests.Add(1)
	snapshot, err := remote.ReadSnapshot(m.ctx, m.Store, keysOf(p), s)
	if err == nil {
		err = p.RestartFromRemote(s, snapshot)
	}
	if err != nil {
		p.Stats().RemoteSnapshotErrors.Add(1)
	}
	return done, err
}
