package partition

import (
	"fmt"
	"math"
	"time"

	"github.com/moldau/moldau/internal/kit/saturate"
)

// SpaceLevel describes how close a volume is to being full.
type SpaceLevel int32

// Each level includes the effects of the previous levels.
const (
	SpaceOK        SpaceLevel = iota
	SpaceLow                  // reported in the log, /healthz and metrics; retention runs early
	SpaceThrottled            // producers are throttled, more as free space shrinks
	SpaceFull                 // produce is rejected; reads, deletions and metadata continue on the reserve
)

// Space is a measurement of the disk space of a log directory.
type Space struct {
	Total, Free int64 // bytes
	Reserve     int64 // bytes that client records may not use
	Level       SpaceLevel
	Delay       time.Duration // throttle time for producers
}

const (
	reserveMin, reserveMax = 16 << 20, 512 << 20 // bytes, for DefaultReserve
	lowThresholdMax        = 10 << 30            // limits the tenth of a volume below which space is low
	delayMax               = time.Second         // the throttle time when only the reserve is free
)

// DefaultReserve returns the default reserve for a volume of total bytes: 1%, clamped so that it
// suits both a 10 TB disk and a file system of a few megabytes. The reserve is for metadata,
// offsets, transaction markers, checkpoints, the indexes of open segments, and records written
// between two measurements.
func DefaultReserve(total int64) int64 {
	return min(min(max(total/100, reserveMin), reserveMax), total/8)
}

// lowThreshold returns the free bytes below which space is low. That is a tenth of the volume, but at
// least twice the threshold for throttling, so that the warning comes first.
func lowThreshold(total, reserve int64) int64 {
	return max(saturate.Mul(reserve, int64(4)), min(total/10, lowThresholdMax))
}

// Spare returns the bytes that can be written before the records that are set aside for an undelete must
// go. It is negative if they must go now. They leave a fifth of the volume free, which is more than
// both SpaceLow and the alert MoldauDiskFillingUp need.
func (s Space) Spare() int64 {
	if s.Total < 0 { // not measured
		return math.MaxInt64
	}
	low := lowThreshold(s.Total, s.Reserve)
	return s.Free - max(s.Total/5, saturate.Add(low, low/4))
}

// LevelOf returns the level of a volume with the given bytes.
func LevelOf(total, free, reserve int64) SpaceLevel { return Space{}.next(total, free, reserve).Level }

// next returns the state after a new measurement. A level is entered below its threshold and left
// only 25% above it. This hysteresis prevents flapping when retention and producers are in balance.
func (s Space) next(total, free, reserve int64) Space {
	// The free bytes below which each level begins.
	bounds := [...]int64{
		SpaceLow:       lowThreshold(total, reserve),
		SpaceThrottled: saturate.Mul(reserve, int64(2)),
		SpaceFull:      reserve,
	}
	n := Space{Total: total, Free: free, Reserve: reserve}
	for level := SpaceFull; level > SpaceOK; level-- {
		bound := bounds[level]
		if s.Level >= level {
			bound = saturate.Add(bound, bound/4)
		}
		if free < bound {
			n.Level = level
			break
		}
	}
	if n.Level >= SpaceThrottled && reserve > 0 {
		// The delay grows linearly from 0 at the threshold to delayMax at the reserve.
		shortfall := min(max(bounds[SpaceThrottled]-free, 0), reserve)
		n.Delay = time.Duration(float64(delayMax) * float64(shortfall) / float64(reserve))
	}
	return n
}

// UpdateSpace records a measurement in bytes and returns the previous and the new state. It must
// not be called concurrently.
func (d *Directory) UpdateSpace(total, free, reserve int64) (before, now Space) {
	if last := d.space.Load(); last != nil {
		before = *last
	}
	now = before.next(total, free, reserve)
	d.written.Store(0)
	d.space.Store(&now)
	return before, now
}

// Space returns the latest measurement minus the bytes appended since, because a small volume can
// fill up between measurements. Before the first measurement, the level is SpaceOK and the sizes
// are -1.
func (d *Directory) Space() Space {
	s := d.space.Load()
	if s == nil {
		return Space{Total: -1, Free: -1}
	}
	if n := d.written.Load(); n > 0 {
		return s.next(s.Total, s.Free-n, s.Reserve)
	}
	return *s
}

// FullMessage returns the error message for a produce request that is rejected for lack of space.
func (d *Directory) FullMessage() string {
	s := d.Space()
	return fmt.Sprintf("log directory %s is full: %d of %d bytes are free and %d are reserved; delete topics or "+
		"records, shorten retention, or enlarge the volume, and writes will resume automatically",
		d.Path, max(s.Free, 0), s.Total, s.Reserve)
}
