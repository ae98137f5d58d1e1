package syncplan

import "time"

// The journal saves device operations, but writes each byte twice. These sizes of a log's waiting batches decide
// which costs more.
const (
	// smallBytes always go through the journal.
	smallBytes = 32 << 10
	// sharedBytes is what one commit takes of the logs that have more. It holds the five batches that Java's
	// producer has in flight.
	sharedBytes = 128 << 10
	// slowSharedBytes replaces it on a slow disk, where a sync in place takes several long writes, unless tiny
	// appends would have to wait for these bytes. It holds five batches of 64 KiB.
	slowSharedBytes = 400 << 10
)

// Request describes a log whose appends wait for a sync.
type Request struct {
	Bytes int64 // of the batches that wait
	// RecentBytes is the size of the log's last two syncs, which is about what its producers have in flight.
	RecentBytes int64
	// OthersInPlace is the number of the directory's logs that are being synced in place, or wait for that.
	OthersInPlace int
	// Shared is the sum of Choice.Shared for the logs that the next commit has so far.
	Shared int64
}

// Choice says how a log is synced.
type Choice struct {
	IsInPlace bool
	// BytesMax limits what the commit copies, because the log may still grow. Beyond it, the log is synced in place.
	BytesMax int64
	Shared   int64 // how much the log uses of what a commit has for all that are not small
}

// Choose decides between the journal and a sync in place.
func (d Disk) Choose(r Request, now time.Time) Choice {
	var available int64
	switch isQuick := d.isQuickMostly(now); {
	case r.OthersInPlace > 0: // the disk is busy with bulk, which must not be written twice
	case isQuick && r.RecentBytes > sharedBytes: // it is bulk, of which a part happens to wait
	case isQuick || d.isCrowded(now):
		available = sharedBytes - r.Shared
	default:
		available = slowSharedBytes - r.Shared
	}
	c := Choice{BytesMax: max(available, smallBytes)}
	switch {
	case r.Bytes > c.BytesMax:
		return Choice{IsInPlace: true}
	case r.Bytes > smallBytes:
		c.Shared = r.Bytes
	}
	return c
}
