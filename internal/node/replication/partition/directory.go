package partition

import (
	"fmt"
	"sync/atomic"
)

// Directory is the state of a log directory that its partitions share.
type Directory struct {
	Path string
	// IsOnly is set if the node keeps all its data here, including the metadata log.
	IsOnly bool
	// Create starts creating the files of a partition that has never been written. It must not
	// block, and calls Partition.FinishCreate when it is done.
	Create func(*Partition)
	// Checkpoint starts writing the directory's checkpoint files, because a partition waits for
	// them before it truncates or fetches again. It must not block, and calls
	// Partition.FinishCheckpoint when it is done.
	Checkpoint func(*Partition)
	// Faulted, if not nil, is called when a replica goes offline or is found corrupt. The
	// partition's mutex may be held, so it must neither block nor use the partition.
	Faulted func(*Partition)
	// Tier, if not nil, is called when the leader of a tiered partition has sealed a segment, and
	// when a replica needs a producer snapshot from the remote log. It has the same restrictions as
	// Faulted.
	Tier func(*Partition)

	journalWriter *JournalWriter // nil without a journal
	failure       atomic.Pointer[error]
	space         atomic.Pointer[Space] // latest measurement
	written       atomic.Int64          // record bytes appended since that measurement
}

// NewDirectory returns a directory that is online.
func NewDirectory(path string) *Directory { return &Directory{Path: path} }

// Fail takes the directory offline and reports whether it was online. Once it returns, no partition
// in the directory acknowledges an append or serves a read, because each checks the directory
// before it responds. Fail takes no lock, since it is called from inside a failing write
// (KAFKA-10778). The caller must later call Partition.Fail on each partition to complete its
// waiters.
func (d *Directory) Fail(cause error) bool {
	cause = fmt.Errorf("log directory %s failed: %w", d.Path, cause)
	return d.failure.CompareAndSwap(nil, &cause)
}

// Failure returns the error that took the directory offline, or nil.
func (d *Directory) Failure() error {
	if why := d.failure.Load(); why != nil {
		return *why
	}
	return nil
}
