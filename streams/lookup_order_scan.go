package streams

import "github.com/moldau/moldau"

// scannedRange describes the serialized keys that a scan has passed, whether or not they had rows.
type scannedRange struct {
	low        string
	end        string           // empty if there is no upper bound
	time       moldau.Timestamp // of the lookup
	lastChange moldau.Timestamp // the highest timestamp of the rows and uncommitted deletions there
}

func (r *scannedRange) contains(rawKey string) bool {
	return rawKey >= r.low && (r.end == "" || rawKey < r.end)
}

// stopAt removes the keys that follow rawKey in the direction of the scan.
func (r *scannedRange) stopAt(rawKey string, reverse bool) {
	if reverse {
		r.low = rawKey
	} else {
		r.end = rawKey + "\x00" // the next key in byte order
	}
}

// maxRecentScans is the number of ranges that a lookupOrder remembers. An earlier scan counts as one
// of all keys.
const maxRecentScans = 256

// checkRange checks the current lookup, if any, which has scanned r.
func (o *lookupOrder) checkRange(r scannedRange) {
	if !o.late.isLookingUp() {
		return
	}
	o.late.raiseBound(&r.time, o.late.lookup.time)
	o.late.raiseBound(o.highestLookup, r.time)
	if len(o.recentScans) == maxRecentScans {
		o.highestScan = max(o.highestScan, o.recentScans[0].time)
		o.recentScans = o.recentScans[1:]
	}
	o.recentScans = append(o.recentScans, r)
	if !o.replaced.covers(o.late.lookup) {
		lastChange := max(r.lastChange, *o.highestDeletion) // the store has no tombstones
		o.checkLookup(min(lastChange, *o.highestUpdate))
	}
}

// wasScannedAfter reports whether a recent scan with a higher timestamp than ts has passed a key.
func (o *lookupOrder) wasScannedAfter(rawKey string, ts moldau.Timestamp) bool {
	if ts >= *o.highestLookup {
		return false
	}
	for i := range o.recentScans {
		r := &o.recentScans[i]
		if r.time > ts && r.contains(rawKey) {
			return true
		}
	}
	return false
}
