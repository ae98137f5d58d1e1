package commitlog

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau/internal/proto/ident"
)

// ErrNotCreated is returned by an append to a log that has no files yet. Call Create first.
var ErrNotCreated = errors.New("the log has no files yet")

// New returns an empty log that starts at offset 0 and has no files, so an unused partition costs
// no disk I/O. It behaves like an empty log returned by Open, except that Create must be called
// before the first append. New ignores the topic ID, which Create takes, and the options that
// concern recovery, such as checkpointed offsets and the kind of the last shutdown.
func New(o Options) *Log {
	l := newLog(o)
	s := newSegment(l.fsys, l.dir, 0)
	s.clearIndexes()
	l.producers.reset(0)
	l.publishFirstOpenTxn()
	l.snapshotDurable = noOffset    // no producer snapshot has been synced
	l.epochsSaved = l.epochs.Load() // an empty leader epoch cache needs no checkpoint
	// The view is what readers see. Its tail holds the end positions of the latest batches.
	l.view.Store(&view{start: 0, segs: []*segment{s}, tail: newTail(1 /* slots */, boundary{})})
	l.sharePath() // l.dir becomes a substring of the segment's path, which saves memory
	l.needsCreate.Store(true)
	return l
}

// NeedsCreate reports whether the log has no files yet. It may be called from any goroutine.
func (l *Log) NeedsCreate() bool { return l.needsCreate.Load() }

// Create creates the files of a log returned by New, and does nothing if they exist. It may be
// called from any goroutine.
//
// Create returns ErrClosed, ErrPoisoned or an error as for Open. The latter poisons the log, which
// then rejects all changes, unless the cause is a lack of disk space or file descriptors.
func (l *Log) Create(id ident.TopicID) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return err
	}
	if !l.NeedsCreate() {
		return nil
	}
	if err := l.createFiles(id); err != nil {
		return l.poisonUnlessTransient(fmt.Errorf("create log %v in %s: %w", l.partition, l.dir, WrapTransient(err)))
	}
	l.needsCreate.Store(false)
	return nil
}

// createFiles creates the directory and the first segment. After a failure or crash it can be
// called again, and Open treats the partial result as an empty log.
func (l *Log) createFiles(id ident.TopicID) error {
	if err := l.ensureDir(); err != nil {
		return err
	}
	if err := l.checkTopicID(id); err != nil {
		return err
	}
	l.dirDirty.Store(true) // the next flush syncs the directory
	return l.view.Load().active().create(l.now())
}
