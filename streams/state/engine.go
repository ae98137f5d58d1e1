// Package state keeps what operators remember: rows of bytes, sorted by key, in memory or, with package disk, on a disk.
//
// One engine has the rows of all stores of a process. What a commit changes in all of them is one Batch, together with the
// offsets that it stands for, so that after a crash data and offsets agree.
package state

import "errors"

// Engine keeps rows sorted by the bytes of their keys. Its methods may be called by many goroutines at once.
type Engine interface {
	// Get appends the value of key to dst. Without a row it returns dst and false.
	Get(key, dst []byte) (value []byte, found bool, err error)
	// GetMany looks for many keys, which ascend, at less cost than as many calls of Get. found gets the index of each
	// key that has a row, in order, and the value, which is valid during the call.
	GetMany(keys [][]byte, found func(i int, value []byte)) error
	// Scan walks the rows with low <= key < high as they are now, whatever is applied meanwhile; nil for high is no
	// bound. Whoever scans closes the Rows.
	Scan(low, high []byte, backward bool) Rows
	// Apply makes all changes of b, or none of them, and keeps nothing of b. Whoever reads sees all or none.
	// An engine that is on a disk has them after the process was killed. After a loss of power it has the changes of all
	// batches up to one of them, and of none behind. Where the disk has no room the error is an ErrNoSpace, and nothing has changed: it may be tried
	// again once there is some.
	Apply(b *Batch) error
	// Close ends the engine; no other call may be under way, and no Rows open.
	Close() error
}

// ErrNoSpace is what a disk is told to be that is too full to go on.
var ErrNoSpace = errors.New("the disk is too full")

// Rows are at no row before the first call of Next.
type Rows interface {
	// Next goes to the next row and reports whether there is one. Without one, Err says whether that is due to a failure.
	Next() bool
	// Key and Value are valid until the next call of Next.
	Key() []byte
	Value() []byte
	Err() error
	Close() error
}
