package partition

import "github.com/moldau/moldau/internal/store/commitlog"

const (
	// backgroundSyncs is the number of logs that are synced at once while no append waits for them. More would
	// make those wait longer that do.
	backgroundSyncs = 8
	// A sync of the volume also writes the dirty data of other programs. It starts only if they have at most
	// foreignBytesMax, plus foreignBytesPerLog for each of its logs. That is about what a cloud volume
	// writes in the time of one log's own sync.
	foreignBytesMax    = 8 << 20
	foreignBytesPerLog = 128 << 10
)

// flushTogether flushes partitions for which no append waits. A sync of the volume may write ownBytes of dirty
// data without that counting as foreign.
func (f *Flusher) flushTogether(ps []*Partition, ownBytes int64) {
	if f.volume == nil { // they have become due one after another
		f.flushOneByOne(ps)
		return
	}
	online := make([]*Partition, 0, len(ps))
	logs := make([]*commitlog.Log, 0, len(ps))
	for _, p := range ps {
		// A move to another directory publishes the new flusher before the new log. Reading them
		// in the opposite order ensures that a log on another volume never joins the others.
		log := p.Log()
		switch {
		case log == nil:
		case p.flusher() != f: // it has moved
			f.flush(p)
		default:
			online = append(online, p)
			logs = append(logs, log)
		}
	}
	journaledBytes, _ := f.JournalUsage()
	for i, err := range f.flushLogs(logs, ownBytes+journaledBytes) {
		f.logSyncError(online[i], online[i].finishFlush(logs[i], err))
	}
}

// flushLogs flushes logs of the flusher's directory, if possible with one sync of the volume, and returns an
// error for each.
func (f *Flusher) flushLogs(logs []*commitlog.Log, ownBytes int64) []error {
	isWorthVolumeSync := len(logs) > 1 && f.volume != nil && !f.hasForeignData(len(logs), ownBytes)
	if isWorthVolumeSync && !f.isSyncingVolume.Swap(true) {
		defer f.isSyncingVolume.Store(false)
		defer f.observeSync(f.env.Clock.Now())
		return commitlog.FlushTogether(f.volume, logs)
	}
	errs := make([]error, len(logs))
	_ = f.env.Parallel("background sync", len(logs), backgroundSyncs, func(i int) error {
		defer f.observeSync(f.env.Clock.Now())
		_, errs[i] = logs[i].Flush()
		return nil
	})
	return errs
}

// hasForeignData reports whether one sync of the volume for n logs might wait long for more than their
// ownBytes, such as a database dump. The volume must not be nil.
func (f *Flusher) hasForeignData(n int, ownBytes int64) bool {
	return f.volume.DirtyBytes() > ownBytes+foreignBytesMax+int64(n)*foreignBytesPerLog
}

func (f *Flusher) flushOneByOne(ps []*Partition) {
	for _, p := range ps {
		f.flush(p)
	}
}

func (f *Flusher) flushInParallel(ps []*Partition) {
	_ = f.env.Parallel("background sync", len(ps), backgroundSyncs, func(i int) error {
		f.flush(ps[i])
		return nil
	})
}
