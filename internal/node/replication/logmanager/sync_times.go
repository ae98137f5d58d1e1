package logmanager

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/node/replication/partition"
)

// NoteSync records the duration of a write and a sync that another component has made in a log directory.
func (lm *Manager) NoteSync(path string, took time.Duration) {
	for _, d := range lm.dirs {
		if d.path == path {
			d.flusher.NoteSync(took)
		}
	}
}

// TakeQuickestSync returns the duration of the quickest write and sync in a log directory since the last call, or 0
// if there was none. It does not wait for the disk. An emptied directory delays no write, and so has none.
func (lm *Manager) TakeQuickestSync(path string) time.Duration {
	for _, d := range lm.dirs {
		if d.path != path {
			continue
		}
		if took := d.flusher.TakeQuickestSync(); took > 0 && !lm.isOnlyOthersInUse(d) {
			return took
		}
	}
	return 0
}

func (lm *Manager) isOnlyOthersInUse(d *logDir) bool {
	if len(lm.dirs) == 1 {
		return false
	}
	all := lm.partitions.All()
	isInDir := func(p *partition.Partition) bool { return p.LogDir() == d.handle }
	return len(all) > 0 && !slices.ContainsFunc(all, isInDir)
}
