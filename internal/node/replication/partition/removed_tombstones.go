package partition

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A log knows which tombstones it lacks, for the readers of tables. A replica that copies compacted
// batches takes that over. One that has got the tombstones themselves notes their removal by itself.

// tombstonesForFollower returns the value of wire.TombstonesTag for a fetch at offset, or nil if no removal
// can concern it.
func tombstonesForFollower(log *commitlog.Log, offset moldau.Offset, removals replica.CompactionRemovals) []byte {
	if log == nil {
		return nil
	}
	removed := log.RemovedTombstones().From(offset)
	if removed == (tombstone.Removed{}) && offset >= removals.End {
		return nil
	}
	return removed.Encode()
}

// inheritTombstonesLocked precedes the append of the leader's records.
func (p *Partition) inheritTombstonesLocked(log *commitlog.Log, r *replica.FetchResponse) error {
	var removed tombstone.Removed
	if r.Tombstones != nil {
		removed = tombstone.Decode(r.Tombstones)
	} else if p.Settings().Log.CompactEnabled { // the leader may have an earlier release
		removed.KnownFrom = r.CompactionRemovals.End
	}
	return log.NoteRemovedTombstones(removed.From(log.End()))
}

// NoteCompactedSource precedes AppendMirrored for batches that the mirror's source has compacted, and that end
// at end. It notes the end of the source's log instead, so that not every fetch has to write.
func (p *Partition) NoteCompactedSource(end, sourceEnd moldau.Offset) error {
	return p.WithLog(func(log *commitlog.Log) error {
		if !p.Settings().Log.CompactEnabled || end <= log.RemovedTombstones().KnownFrom {
			return nil
		}
		return log.NoteRemovedTombstones(tombstone.Removed{KnownFrom: sourceEnd})
	})
}
