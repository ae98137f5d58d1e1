package health

import "time"

const (
	// A device that completes this much in a second is working, however long its queue is. The smallest
	// cloud volumes manage at least twice as much.
	workingOperationsMin = 50
	workingBytesMin      = 4 << 20
	// A working device explains a latency beyond lightLoadLatencyMax only at a utilization of
	// heavyLoadUtilization or more. A frozen file system still serves reads, but leaves the device idle.
	lightLoadLatencyMax  = 30 * time.Second
	heavyLoadUtilization = 0.5
	// No load explains heavyLoadLatencyMax. One disk of a volume may hang while the others work.
	heavyLoadLatencyMax = 5 * time.Minute
	// A device that completes this much in a second may be slow only because it is busy. Its work would move with
	// its replicas.
	busyOperationsMin = 500
	busyBytesMin      = 32 << 20
	// syncLifetime is how long a disk's latest syncs count.
	syncLifetime = 10 * time.Second
)

// DiskSample is what a broker sees of the disk of one directory.
type DiskSample struct {
	// File and Latency describe the slowest file operation that is in progress or has ended since the
	// previous sample.
	File    string
	Latency time.Duration
	// Sync is the duration of the quickest write and sync since the previous sample, or zero if there was none.
	Sync time.Duration
	// Counters is zero if the system has none for the device. The latency alone decides then.
	Counters DiskCounters
}

// DiskCounters holds the work that a device has completed for all programs.
type DiskCounters struct {
	Operations, Bytes int64
	Active            time.Duration // the time during which it had an operation in progress
}

// DiskStatus describes the disk of one directory.
type DiskStatus struct {
	// IsWorking is set if the device has completed much work within the last few seconds.
	IsWorking bool
	// IsSaturated is set if file operations are slow although the device is working.
	IsSaturated bool
	// IsSlow is set if they are slow, and no load explains that.
	IsSlow bool
	// Sync is the duration of its quickest recent sync, or 0 if that is unknown.
	Sync time.Duration
}

// disk tells a saturated disk from a hung one. Both make file operations wait for seconds. But moving
// leaders away from a saturated disk only takes their load to the next broker.
type disk struct {
	counters  DiskCounters
	workingAt time.Time     // the start of the last interval in which the device was working
	sync      time.Duration // the latest DiskSample.Sync that counts, or zero
	syncedAt  time.Time
}

// observe takes the sample of the interval from start to now. It returns the part of the latency that
// the load on the device does not explain.
func (d *disk) observe(s DiskSample, start, now time.Time) (_ DiskStatus, unexplained time.Duration) {
	if d.explains(s, now.Sub(start)) {
		d.workingAt = start
	} else {
		unexplained = min(s.Latency, now.Sub(d.workingAt))
	}
	d.observeSync(s, start, now)
	d.counters = s.Counters
	isWorking := now.Sub(d.workingAt) < stuckAfter
	return DiskStatus{
		IsWorking:   isWorking,
		IsSaturated: isWorking && s.Latency >= slowAfter,
		IsSlow:      unexplained >= slowAfter,
		Sync:        d.sync,
	}, unexplained
}

func (d *disk) observeSync(s DiskSample, start, now time.Time) {
	if s.Sync > 0 {
		d.sync, d.syncedAt = s.Sync, now
	}
	operations, bytes := d.rates(s, now.Sub(start))
	isBusy := operations >= busyOperationsMin || bytes >= busyBytesMin
	if (isBusy && d.sync >= slowSyncMin/2) || now.Sub(d.syncedAt) > syncLifetime {
		d.sync = 0
	}
}

// rates returns what the device has completed in each second of the interval, or zeros if that is unknown.
func (d *disk) rates(s DiskSample, interval time.Duration) (operations, bytes float64) {
	if d.counters == (DiskCounters{}) {
		return 0, 0
	}
	operations = float64(s.Counters.Operations-d.counters.Operations) / interval.Seconds()
	return operations, float64(s.Counters.Bytes-d.counters.Bytes) / interval.Seconds()
}

// explains reports whether the device has done enough during the interval to account for the latency.
func (d *disk) explains(s DiskSample, interval time.Duration) bool {
	operations, bytes := d.rates(s, interval)
	utilization := (s.Counters.Active - d.counters.Active).Seconds() / interval.Seconds()
	isWorking := operations >= workingOperationsMin || bytes >= workingBytesMin
	if utilization >= heavyLoadUtilization {
		return isWorking && s.Latency < heavyLoadLatencyMax
	}
	return isWorking && s.Latency < lightLoadLatencyMax
}
