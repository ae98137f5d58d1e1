package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sort"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const epochsName = "leader-epoch-checkpoint"

// epochStart is a leader epoch and its start offset.
type epochStart struct {
	epoch ident.LeaderEpoch
	start moldau.Offset
}

// epochTable is the leader epoch cache of a log, ascending by both epoch and offset (KIP-101,
// KIP-279). It is immutable: changes create a new table, so readers need no lock.
type epochTable []epochStart

// noEpochs is the empty table shared by all logs without epochs.
var noEpochs = epochTable{}

// latest returns the newest epoch, or NoEpoch if the table is empty.
func (t epochTable) latest() ident.LeaderEpoch {
	if len(t) == 0 {
		return ident.NoEpoch
	}
	return t[len(t)-1].epoch
}

// assign returns a table in which epoch begins at start. It drops entries whose epoch or start
// offset is not lower, because they belong to a truncated history.
//
// An epoch continues if only entries without records follow it. That happens on a former leader
// which appended nothing, and now replicates further records of the epoch before its own.
func (t epochTable) assign(epoch ident.LeaderEpoch, start moldau.Offset) epochTable {
	n := len(t)
	continuesLatest := n > 0 && t[n-1].epoch == epoch && t[n-1].start <= start
	if epoch < 0 || continuesLatest {
		return t
	}
	t = t.truncateTo(start)
	if t.latest() == epoch {
		return t
	}
	n = len(t)
	for n > 0 && t[n-1].epoch >= epoch {
		n--
	}
	return append(slices.Clone(t[:n]), epochStart{epoch, start})
}

// at returns the epoch of the record at o, or NoEpoch before the first entry.
func (t epochTable) at(o moldau.Offset) ident.LeaderEpoch {
	i := sort.Search(len(t), func(i int) bool { return t[i].start > o })
	if i == 0 {
		return ident.NoEpoch
	}
	return t[i-1].epoch
}

// end returns the largest epoch <= requested and its end offset, in a log that ends at logEnd. If
// requested precedes all epochs, its records were deleted; end then returns requested and the start
// of the oldest epoch, from where a follower continues. If requested is newer than all epochs, end
// returns -1, -1.
func (t epochTable) end(requested ident.LeaderEpoch, logEnd moldau.Offset) (ident.LeaderEpoch, moldau.Offset) {
	i := sort.Search(len(t), func(i int) bool { return t[i].epoch > requested })
	switch {
	case requested < 0 || len(t) == 0:
		return ident.NoEpoch, -1
	case requested == t.latest():
		return requested, logEnd
	case i == len(t):
		return ident.NoEpoch, -1
	case i == 0:
		return requested, t[0].start
	}
	return t[i-1].epoch, t[i].start
}

// truncateTo drops the epochs that begin at or after end.
func (t epochTable) truncateTo(end moldau.Offset) epochTable {
	i := sort.Search(len(t), func(i int) bool { return t[i].start >= end })
	return t[:i:i]
}

// advanceTo drops the epochs that end at or before start, and moves the start of the epoch that
// contains start to that offset.
func (t epochTable) advanceTo(start moldau.Offset) epochTable {
	i := sort.Search(len(t), func(i int) bool { return t[i].start > start })
	if i == 0 || (i == 1 && t[0].start == start) {
		return t
	}
	t = slices.Clone(t[i-1:])
	t[0].start = start
	return t
}

func (t epochTable) write(fsys env.FS, dir string) error {
	return WriteCheckpoint(fsys, dir, epochsName, len(t), t.appendRow)
}

// stagedEpochsName differs from the temporary name that write uses, because a Flush may run meanwhile.
const stagedEpochsName = epochsName + ".staged" + tmpExt

// stage writes the checkpoint to the file stagedEpochsName in dir, without syncing it.
func (t epochTable) stage(fsys env.FS, dir string) error {
	tmp := filepath.Join(dir, stagedEpochsName)
	if err := fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(tmp)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(encodeCheckpoint(len(t), t.appendRow), 0)
	return errors.Join(err, f.Close())
}

func (t epochTable) appendRow(dst []byte, i int) []byte {
	dst = strconv.AppendInt(dst, int64(t[i].epoch), 10)
	dst = append(dst, ' ')
	return strconv.AppendInt(dst, int64(t[i].start), 10)
}

// parseEpochStart parses a checkpoint row and checks that it follows the entries of t.
func (t epochTable) parseEpochStart(f []string) (epochStart, error) {
	epoch, err := strconv.ParseUint(f[0], 10, 31) // fits an int32
	if err != nil {
		return epochStart{}, fmt.Errorf("%q is not a leader epoch", f[0])
	}
	start, err := strconv.ParseUint(f[1], 10, 63) // fits an int64
	if err != nil {
		return epochStart{}, fmt.Errorf("%q is not an offset", f[1])
	}
	e := epochStart{ident.LeaderEpoch(epoch), moldau.Offset(start)}
	if n := len(t); n > 0 && (t[n-1].epoch >= e.epoch || t[n-1].start >= e.start) {
		return e, fmt.Errorf("epoch %d from offset %d follows epoch %d from %d",
			e.epoch, e.start, t[n-1].epoch, t[n-1].start)
	}
	return e, nil
}

func readEpochs(fsys env.FS, dir string) (epochTable, error) {
	var t epochTable
	err := ReadCheckpoint(fsys, dir, epochsName, 2 /* fields */, func(f []string) error {
		e, err := t.parseEpochStart(f)
		t = append(t, e)
		return err
	})
	return t, err
}

// AssignEpoch records that this broker became leader with epoch e at the log end offset. It
// does no I/O. Losing an epoch without records is harmless, and once it has records, recovery finds
// it in their headers until Flush writes the checkpoint.
//
// AssignEpoch returns ErrClosed, ErrPoisoned (an earlier write or sync has failed), or an error if
// e is below the latest epoch. A corrupt log accepts any epoch, because it needs a leader to serve
// reads. It takes no appends and saves no epochs, so its files do not change.
func (l *Log) AssignEpoch(e ident.LeaderEpoch) error {
	err := l.checkWritable()
	if err != nil && l.corruption == nil {
		return err
	}
	t := *l.epochs.Load()
	if e < t.latest() && l.corruption == nil {
		return fmt.Errorf("log %v: leader epoch %d is below the newest, %d", l.partition, e, t.latest())
	}
	l.setEpochs(t.assign(e, l.End()))
	return nil
}

// setEpochs publishes t, unless it is the same slice as the current table.
func (l *Log) setEpochs(t epochTable) {
	old := *l.epochs.Load()
	isSameSlice := len(old) == len(t) && (len(t) == 0 || &old[0] == &t[0])
	if !isSameSlice {
		l.epochs.Store(&t)
	}
}

// LatestEpoch returns the newest leader epoch, or NoEpoch. It may be called from any goroutine.
func (l *Log) LatestEpoch() ident.LeaderEpoch { return l.epochs.Load().latest() }

// EpochEnd implements OffsetForLeaderEpoch (KIP-101, KIP-279). It returns the largest known epoch
// <= requested and its end offset. If requested is above all known epochs it returns -1, -1. If it
// is below all of them, it returns requested and the start of the oldest epoch. It may be called
// from any goroutine.
func (l *Log) EpochEnd(requested ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset) {
	t := *l.epochs.Load()
	return t.end(requested, l.End())
}

// EpochAt returns the leader epoch of the record at o, or NoEpoch if unknown. It may be called from
// any goroutine.
func (l *Log) EpochAt(o moldau.Offset) ident.LeaderEpoch { return l.epochs.Load().at(o) }
