package logmanager

import "time"

// NoteSync records the duration of a write and a sync that another component has made in a log directory.
func (lm *Manager) NoteSync(path string, took time.Duration) {
	for _, d := range lm.dirs {
		if d.path == path {
			d.flusher.NoteSync(took)
		}
	}
}

// TakeQuickestSync returns the duration of the quickest write and sync in a log directory since the last call, or 0
// if there was none. It does not wait for the disk.
func (lm *Manager) TakeQuickestSync(path string) time.Duration {
	for _, d := range lm.dirs {
		if d.path == path {
			return d.flusher.TakeQuickestSync()
		}
	}
	return 0
}
