package commitlog

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/filecache"
)

var (
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("log is closed")
	// ErrPoisoned is returned after a write or sync has failed. The log rejects changes until it is
	// reopened. The returned error also wraps the first failure.
	ErrPoisoned = errors.New("log is unusable after an earlier failure")
	// ErrNoSpace is returned if the volume is full. The operation was rolled back on disk and in
	// memory, and may be retried once space is available.
	ErrNoSpace = errors.New("no disk space left for the log")
	// ErrNoFiles is returned if the process has reached its limit of open files. As with
	// ErrNoSpace, the operation was rolled back and may be retried.
	ErrNoFiles = errors.New("too many open files; raise the process limit (ulimit -n, LimitNOFILE)")
	// errFileInUse is returned on Windows while another program, such as an editor, keeps a file from
	// being renamed. As with ErrNoSpace, the operation may be retried.
	errFileInUse = errors.New("another program uses the log's files")
	// ErrIncomplete is returned by Open if records that had been flushed are missing.
	ErrIncomplete = errors.New("durable records are missing: restore the files, delete the topic, " +
		"or stop the broker and " +
		"keep the remaining records with: moldau log repair")
	// ErrOutOfOrder is returned for a batch whose offset or leader epoch precedes the end of the
	// log.
	ErrOutOfOrder = errors.New("batch is out of order")
)

// Log is the log of one partition. The caller must serialize method calls unless a method's
// documentation says otherwise.
//
// Unless the log is corrupt or poisoned, these invariants hold between calls:
//
//   - recoveryPoint and firstDirty are at most the log end offset. A truncation lowers them.
//   - bytesDurable is at most bytesAppended, and neither decreases.
type Log struct {
	// These fields are immutable after Open.
	fsys       *filecache.FS
	now        func() time.Time
	dir        string
	partition  moldau.TopicPartition
	pools      *Pools
	recovery   *Recovery   // nil if Open did no recovery work
	corruption *Corruption // what Open has found, or nil; a corrupt log is read-only
	repaired   bool        // an offline repair has discarded records

	// The atomic fields may be read from any goroutine. These describe the log as a whole.
	view        atomic.Pointer[view] // the segments and offsets that readers see
	epochs      atomic.Pointer[epochTable]
	cfg         atomic.Pointer[Config]
	failure     atomic.Pointer[error]         // what has poisoned the log, or nil
	deletions   atomic.Pointer[deletionQueue] // nil until the first deletion
	closed      atomic.Bool
	needsCreate atomic.Bool // the log has no files yet
	// unreportedCorruption is what TakeCorruption returns next, or nil.
	unreportedCorruption atomic.Pointer[error]

	// These fields say what is durable.
	recoveryPoint atomic.Int64
	durableTxnEnd atomic.Int64 // transactions that began below it have durable markers
	bytesAppended atomic.Int64 // bytes appended since Open
	bytesDurable  atomic.Int64 // the part of them that is flushed or marked durable
	// releasedCommitsEnd is the sequence number before which no commit of the journal counts for this log.
	releasedCommitsEnd atomic.Int64
	resumeExtent       atomic.Pointer[resumeExtent] // how much of the active segment recovery may skip, or nil
	dirDirty           atomic.Bool                  // the directory has unsynced entries
	// The sizes of the transaction indexes are saved in a file, so that recovery notices a lost
	// index. txnSizesStale is set while that file is outdated.
	txnSizesStale atomic.Bool

	// Compactions and copies, which run alongside appends, use these fields.
	firstDirty   atomic.Int64 // first offset that has not been compacted
	firstOpenTxn atomic.Int64 // first offset of the oldest open transaction, or MaxInt64
	truncations  atomic.Int64 // count; like firstDirty, it changes under flushMu
	// lowestTruncation is the lowest log end offset that a truncation has left since CopyFrom,
	// which moves this log to another log directory, last read it: noOffset if the log was emptied,
	// and nil if there was no truncation.
	lowestTruncation atomic.Pointer[moldau.Offset]
	tombstones       removedTombstones

	// flushMu is held for the duration of a flush, a truncation or a file deletion, and guards the
	// fields of this group. Appends do not take it.
	flushMu     sync.Mutex
	epochsSaved *epochTable // content of leader-epoch-checkpoint
	hasTxnSizes bool        // the file with the sizes of the transaction indexes may exist
	// linked has the base offsets of the segments whose files CopyTail has hard-linked into another
	// directory, because a truncation was about to remove what may be the last copy of committed
	// records. These files must not shrink in place.
	linked map[moldau.Offset]bool

	// Only the serialized methods use these fields.
	producers     producerTable
	forgotten     *forgottenProducers // nil if there are none
	replayExpires bool                // Options.ReplayExpiresProducers
	snapshots     []moldau.Offset     // offsets of the snapshot files, ascending
	// snapshotAt is the last offset at which recovery can obtain the producer state without replay:
	// the offset of the latest snapshot, or the start of an empty log.
	snapshotAt       moldau.Offset
	snapshotDurable  moldau.Offset // offset of the last synced snapshot, or noOffset
	bytesAtIdleCheck int64         // bytesAppended at the last check for an idle log
}

// AppendInfo describes an appended batch.
type AppendInfo struct {
	Base, Last moldau.Offset
	// Timestamp is the maximum timestamp of the batch.
	Timestamp moldau.Timestamp
	// Rolled reports that the append rolled a new segment. The caller should flush the log.
	Rolled bool
}

// Append assigns the next offsets and the leader epoch to b, and writes it to the active segment
// with a single write (L-8, L-41).
//
// b must be one complete batch that the caller has validated: CRC, sizes and producer state (see
// CheckProducer). Append modifies its header in place and does not retain it.
//
// Append returns ErrClosed, ErrPoisoned, ErrNotCreated, a transient error (see IsTransient), or
// ErrOutOfOrder if epoch is lower than that of the last record. Any other write failure poisons the
// log.
func (l *Log) Append(b record.Batch, epoch ident.LeaderEpoch) (AppendInfo, error) {
	// end is a boundary: the log end offset (next) and the size of the active segment (pos).
	end := l.view.Load().tail.end()
	b.SetBaseOffset(end.next)
	b.SetLeaderEpoch(epoch)
	return l.appendBatch(b, end)
}

// AppendAsFollower appends b with the offsets and epoch that the leader assigned. b must start at
// the log end offset, or above it if the leader's log was compacted; otherwise the error is
// ErrOutOfOrder. Other errors are as for Append.
func (l *Log) AppendAsFollower(b record.Batch) (AppendInfo, error) {
	return l.appendBatch(b, l.view.Load().tail.end())
}

// AppendCopied is AppendAsFollower for a sequence of complete batches whose offsets and epochs
// ascend. It writes them together, except that a new segment or an abort marker starts another
// write. After an error, the batches of the earlier writes remain in the log. rolled reports that
// the caller should flush the log.
//
// written is the time at which another log got the batches, so that the copy does not renew their
// retention. It may be WrittenNow or WrittenAtTimestamp.
func (l *Log) AppendCopied(batches []byte, written moldau.Timestamp) (rolled bool, err error) {
	for len(batches) > 0 {
		n, rolledNow, err := l.appendRun(batches, l.view.Load().tail.end(), written)
		rolled = rolled || rolledNow
		if err != nil {
			return rolled, err
		}
		batches = batches[n:]
	}
	return rolled, nil
}

func (l *Log) appendBatch(b record.Batch, end boundary) (AppendInfo, error) {
	if len(b) < record.HeaderLen || len(b) != b.Size() || b.LastOffsetDelta() < 0 {
		// The assertion is inside the if, because boxing its arguments allocates.
		must.True(false, "append to log %v: %d bytes are not a valid batch: %v", l.partition, len(b), b)
	}
	_, rolled, err := l.appendRun(b, end, WrittenNow)
	if err != nil {
		return AppendInfo{}, err
	}
	return AppendInfo{Base: b.BaseOffset(), Last: b.LastOffset(), Timestamp: b.MaxTimestamp(), Rolled: rolled}, nil
}

// firstBatch returns the first of a sequence of complete batches.
func firstBatch(batches []byte) record.Batch { return batches[:record.Batch(batches).Size()] }

// appendRun appends as many of the batches as one write can hold, and returns their size in bytes.
func (l *Log) appendRun(batches []byte, end boundary, written moldau.Timestamp) (n int, rolled bool, err error) {
	b := firstBatch(batches)
	if err := l.checkAppend(b, end); err != nil {
		return 0, false, err
	}
	now := l.now()
	v := l.view.Load()
	rolled = l.shouldRoll(v, end, b, now)
	if rolled {
		base := end.next
		if b.LastOffset()-base > MaxRelativeOffset { // compaction on the leader has left a huge gap
			base = b.BaseOffset()
		}
		if err := l.roll(base, now); err != nil {
			return 0, false, l.poisonUnlessTransient(fmt.Errorf("roll log %v at offset %d: %w", l.partition, base, err))
		}
		v = l.view.Load()
		end = v.tail.end()
	}
	for n = len(b); n < len(batches); n += len(b) {
		b = firstBatch(batches[n:])
		// A write adds a transaction index entry only for its first batch.
		if isAbortMarker(b) || l.shouldRoll(v, boundary{next: b.BaseOffset(), pos: end.pos + int64(n)}, b, now) {
			break
		}
	}
	if err := l.writeBatches(v.active(), batches[:n], end.pos); err != nil {
		return 0, rolled, l.poisonUnlessTransient(fmt.Errorf("append to log %v at offset %d: %w",
			l.partition, end.next, err))
	}
	for at := 0; at < n; at += len(b) {
		b = firstBatch(batches[at:])
		v.active().noteWrite(b, end.pos+int64(at), written, now)
		l.publishBatch(b, end.pos+int64(at), now)
	}
	if err := v.active().writeFullIndexes(); err != nil {
		return 0, rolled, l.poison(fmt.Errorf("append to log %v at offset %d: %w", l.partition, end.next, err))
	}
	return n, rolled, nil
}

func isAbortMarker(b record.Batch) bool {
	if !b.IsControl() {
		return false
	}
	m, err := b.Marker()
	return err == nil && !m.Commit
}

// checkAppend returns an error unless the log is writable and b may follow its last batch.
func (l *Log) checkAppend(b record.Batch, end boundary) error {
	if b.BaseOffset() < end.next {
		return fmt.Errorf("append %v to log %v: %w, %d", b, l.partition, ErrOutOfOrder, end.next)
	}
	if err := l.checkWritable(); err != nil {
		return err
	}
	if l.NeedsCreate() {
		return fmt.Errorf("append to log %v: %w", l.partition, ErrNotCreated)
	}
	epochs := *l.epochs.Load()
	// The latest epoch may have no records, so the epoch of the last record decides.
	epoch := b.LeaderEpoch() // negative if the batch has none
	if epoch >= 0 && epoch < epochs.latest() && epoch < epochs.at(end.next-1) {
		return fmt.Errorf("append %v to log %v: %w: its last epoch is %d",
			b, l.partition, ErrOutOfOrder, epochs.at(end.next-1))
	}
	return nil
}

// publishBatch updates the indexes, epochs and producer state for b, which was written at position
// pos of the active segment, and makes it readable.
func (l *Log) publishBatch(b record.Batch, pos int64, now time.Time) {
	v := l.view.Load()
	if v.tail.shouldGrow() { // the tail remembers where the latest batches end
		v = &view{start: v.start, segs: v.segs, tail: v.tail.grown()}
		l.view.Store(v)
	}
	s := v.active()
	s.indexBatch(b, pos, l.cfg.Load().IndexIntervalBytes)
	epochs := *l.epochs.Load()
	if epoch := b.LeaderEpoch(); epoch >= 0 && epoch != epochs.latest() {
		l.setEpochs(epochs.assign(epoch, b.BaseOffset()))
	}
	if b.HasProducer() {
		l.applyProducer(b, now)
	}
	if b.IsTransactional() && !b.IsControl() {
		// A concurrent flush or compaction must never miss an open transaction. So firstOpenTxn
		// includes it before its first batch is visible, and until its marker is.
		l.publishFirstOpenTxn()
	}
	next := b.LastOffset() + 1
	l.producers.end = next
	v.tail.add(boundary{next: next, pos: pos + int64(len(b))})
	if b.IsControl() {
		l.publishFirstOpenTxn() // after readers can see the marker
	}
	l.bytesAppended.Add(int64(len(b)))
}

// writeBatches writes batches at position pos of the active segment s, and adds a transaction index
// entry if the first one aborts a transaction. It runs before any in-memory state changes, so a
// rejected batch leaves no trace (KAFKA-6683). On error it rolls the files back; the error is
// transient only if the rollback succeeded.
func (l *Log) writeBatches(s *segment, batches []byte, pos int64) error {
	n, err := s.file.WriteAt(batches, pos)
	// The file cache may have closed the file and failed to reopen it. Nothing was written then.
	if n == 0 && env.TooManyFiles(err) {
		return WrapTransient(err)
	}
	aborted, aborts := l.producers.abortedBy(firstBatch(batches))
	if err == nil && aborts {
		if err = s.addAborted(aborted); err == nil {
			l.dirDirty.Store(true)
		}
	}
	if err == nil {
		return nil
	}
	return rollBack(err, func() error {
		truncateErr := s.file.Truncate(pos)
		if aborts {
			truncateErr = errors.Join(truncateErr, s.rollBackAborted())
		}
		return truncateErr
	})
}

// rollBack calls undo after an operation failed with err. The error can be transient only if undo
// succeeds, so neither of the two may have passed through WrapTransient.
func rollBack(err error, undo func() error) error {
	if undoErr := undo(); undoErr != nil {
		return errors.Join(err, undoErr)
	}
	return WrapTransient(err)
}

// WrapTransient marks err as transient if its cause is a lack of disk space or file descriptors, or a
// file that is in use, and otherwise returns it unchanged. Use it only for an operation that had no
// effect or was rolled back, because callers retry transient errors.
func WrapTransient(err error) error {
	switch {
	case env.NoSpace(err):
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	case env.TooManyFiles(err):
		return fmt.Errorf("%w: %w", ErrNoFiles, err)
	case errors.Is(err, env.ErrInUse):
		return fmt.Errorf("%w: %w", errFileInUse, err)
	}
	return err
}

// MaxRelativeOffset is the largest offset, relative to the base offset, that a segment can hold.
const MaxRelativeOffset = 1<<31 - 1

// shouldRoll reports whether b must be appended to a new segment (L-41).
func (l *Log) shouldRoll(v *view, end boundary, b record.Batch, now time.Time) bool {
	s := v.active()
	if !s.canHoldOffset(b.LastOffset()) {
		return true
	}
	if end.pos == 0 {
		return false
	}
	cfg := l.cfg.Load()
	// As in Kafka, record timestamps measure the age if there are any, and otherwise the clock
	// does. Timestamps in seconds would advance too slowly.
	ageMs := now.UnixMilli() - s.createdMs
	if s.firstTimestamp >= 0 && record.IsDated(b.MaxTimestamp()) {
		ageMs = int64(b.MaxTimestamp() - s.firstTimestamp)
	}
	isFull := end.pos+int64(len(b)) > cfg.SegmentBytes
	isOld := ageMs > cfg.rollMs()-cfg.jitter(l.partition, s.base)
	wouldExpireEarly := !record.IsDated(b.MaxTimestamp()) && s.hasStaleDate(cfg.Retention(), now)
	return isFull || isOld || wouldExpireEarly || s.isIndexFull(cfg.IndexBytesMax)
}

// hasStaleDate reports whether the segment's highest timestamp has used up a good part of the retention.
// Undated records that follow would expire with it, as when a deployment makes a producer send seconds. The
// segment must be that old too, so that a replay of old records beside them makes no tiny segments.
func (s *segment) hasStaleDate(r Retention, now time.Time) bool {
	const partsOfRetention = 7
	highest := s.maxTimestamp.Load()
	ageMs := now.UnixMilli() - max(highest, s.createdMs)
	return r.Ms >= 0 && record.IsDated(moldau.Timestamp(highest)) && ageMs > r.Ms/partsOfRetention
}

// roll seals the active segment and creates an empty one at base. base is the log end offset, or
// higher if the next batch is too far ahead for a relative offset. An empty active segment is
// replaced rather than sealed. If roll fails, the active segment does not change.
func (l *Log) roll(base moldau.Offset, now time.Time) error {
	v := l.view.Load()
	end := v.tail.end()
	old := v.active()
	segs := v.segs
	hasBatches := end.pos > 0
	if len(segs) == 1 && hasBatches && l.RecoveryPoint() <= old.base {
		// No flush has synced the name of the first segment. If a power loss kept only the new one,
		// recovery could not tell the missing records from deleted ones.
		if err := l.fsys.SyncDir(l.dir); err != nil {
			return transientIfOutOfDescriptors(err) // not if the disk is full: a failed sync is never retried
		}
	}
	if old.base == 0 && hasBatches { // a marker file lets recovery notice the loss of this first segment
		if err := l.markUntrimmed(); err != nil {
			return WrapTransient(err)
		}
	}
	if !hasBatches {
		segs = segs[:len(segs)-1]
	} else if err := old.saveIndexes(); err != nil {
		return WrapTransient(err)
	}
	snapshotAt := l.snapshotAt
	snapshotDurable := l.snapshotDurable
	err := l.writeSnapshot(base)
	var s *segment
	if err == nil {
		s, err = createSegment(l.fsys, l.dir, base, now)
	}
	if err != nil {
		return rollBack(err, func() error {
			l.snapshotAt = snapshotAt
			l.snapshotDurable = snapshotDurable
			if snapshotAt == base {
				return nil // the snapshot predates this roll
			}
			return l.removeSnapshot(base)
		})
	}
	if hasBatches {
		old.markSealed(end.next, end.pos)
		old.saveWriteTime()
	}
	l.dirDirty.Store(true)
	l.view.Store(&view{
		start: v.start,
		segs:  append(segs[:len(segs):len(segs)], s),
		tail:  newTail(tailLen, boundary{next: base, pos: 0}),
	})
	l.txnSizesStale.Store(true)
	if !hasBatches {
		l.deletionQueue().markObsolete(obsoleteSegment{seg: old}) // its files are deleted later
	}
	return nil
}

// checkWritable returns an error if the log is closed, corrupt or poisoned.
func (l *Log) checkWritable() error {
	if l.closed.Load() {
		return fmt.Errorf("log %v: %w", l.partition, ErrClosed)
	}
	if l.corruption != nil {
		return fmt.Errorf("log %v: %w", l.partition, l.corruption)
	}
	return l.Poisoned()
}

// IsWritable reports whether the log is neither closed, corrupt nor poisoned. It may be called from any goroutine.
func (l *Log) IsWritable() bool { return l.checkWritable() == nil }

// Poisoned returns the failure that poisoned the log, wrapped in ErrPoisoned, or nil. It may be
// called from any goroutine.
func (l *Log) Poisoned() error {
	if p := l.failure.Load(); p != nil {
		return fmt.Errorf("log %v: %w: %w", l.partition, ErrPoisoned, *p)
	}
	return nil
}

// IsTransient reports whether err is ErrNoSpace or ErrNoFiles, or is due to a file that is in use. The
// log and its disk are then intact, and the operation may be retried.
func IsTransient(err error) bool {
	return errors.Is(err, ErrNoSpace) || errors.Is(err, ErrNoFiles) || errors.Is(err, errFileInUse)
}

// poisonUnlessTransient poisons the log unless err is transient, and returns err.
func (l *Log) poisonUnlessTransient(err error) error {
	if IsTransient(err) {
		return err
	}
	return l.poison(err)
}

// poison records err if it is the log's first failure, and returns it.
func (l *Log) poison(err error) error {
	l.failure.CompareAndSwap(nil, &err)
	return err
}

// Reconfigure replaces the log's config.
func (l *Log) Reconfigure(c Config) {
	l.cfg.Store(l.pools.intern(c.clamped()))
}

// Dir returns the directory that holds the log's files.
func (l *Log) Dir() string { return l.dir }

// Start returns the log start offset. It may be called from any goroutine.
func (l *Log) Start() moldau.Offset { return l.view.Load().start }

// End returns the log end offset, which the next record will get. It may be called from any
// goroutine.
func (l *Log) End() moldau.Offset { return l.view.Load().tail.end().next }

// RecoveryPoint returns the offset below which all records are flushed. It may be called from any
// goroutine.
func (l *Log) RecoveryPoint() moldau.Offset { return moldau.Offset(l.recoveryPoint.Load()) }

// Size returns the total size of the log's batches in bytes. It may be called from any goroutine.
func (l *Log) Size() int64 {
	v := l.view.Load()
	var n int64
	for i := range v.segs {
		n += v.bounds(i).pos
	}
	return n
}

// PreallocatedBytes returns the disk space that the file system holds beyond the ends of the segments
// that were written recently (see env.Preallocated). It may be called from any goroutine.
func (l *Log) PreallocatedBytes() (total int64) {
	const heldFor = 10 * time.Minute // XFS frees the space of idle files every five minutes
	if l.bytesAppended.Load() == 0 {
		return 0
	}
	segs := l.view.Load().segs
	for i, s := range slices.Backward(segs) {
		if i < len(segs)-1 && l.now().Sub(time.UnixMilli(s.modifiedMs.Load())) > heldFor {
			break
		}
		if info, err := l.fsys.Stat(s.path + logExt); err == nil { // otherwise it has just been deleted
			total += env.Preallocated(info)
		}
	}
	return total
}

// SegmentInfo describes a segment.
type SegmentInfo struct {
	Base, Next moldau.Offset // base offset and exclusive end offset
	Bytes      int64
}

// Segments lists the segments, oldest first, or returns nil if the log has no files yet. It may be
// called from any goroutine.
func (l *Log) Segments() []SegmentInfo {
	if l.NeedsCreate() {
		return nil
	}
	v := l.view.Load()
	infos := make([]SegmentInfo, len(v.segs))
	for i, s := range v.segs {
		b := v.bounds(i)
		infos[i] = SegmentInfo{s.base, b.next, b.pos}
	}
	return infos
}

// Pools holds resources that logs share to save memory: read buffers, decompressors and identical
// configs. The zero value is ready to use.
type Pools struct {
	Producers ProducerLimit

	readBuffers readBufferPool
	batches     sync.Pool // of *record.Batch, for lookups by time
	codecs      record.Codecs
	config      atomic.Pointer[Config] // most recently interned
}

// intern returns a pointer to a config equal to c, reusing the previous one if possible.
func (p *Pools) intern(c Config) *Config {
	newest := p.config.Load()
	if newest == nil || *newest != c {
		newest = &c
		p.config.Store(newest)
	}
	return newest
}

// readBufferPool recycles read buffers.
type readBufferPool struct{ pool sync.Pool }

func (p *readBufferPool) get() *readBuffer {
	if b, ok := p.pool.Get().(*readBuffer); ok {
		return b
	}
	return new(readBuffer)
}

func (p *readBufferPool) put(b *readBuffer) { p.pool.Put(b) }
