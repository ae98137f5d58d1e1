// Package disk implements state.Engine with Pebble, so that state survives a restart. It is
// separate from package state so that other programs do not link Pebble.
package disk

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldau/moldau/streams/internal/memlimit"
	"github.com/moldau/moldau/streams/state"
)

// Options configures an Engine. The zero value selects the defaults.
type Options struct {
	CacheBytes int64        // block cache size; default 64 MiB, or a fifth of GOMEMLIMIT if that is less
	Log        *slog.Logger // receives background errors; default slog.Default()
}

const (
	// memTableBytes is a measured compromise. With 4 MiB, every commit of 10,000 rows is flushed to a
	// file of its own. With 64 MiB, random writes miss the CPU caches.
	memTableBytes  = 12 << 20
	memTables      = 2       // commits stall when this many are unflushed
	minIngestBytes = 4 << 20 // larger batches are ingested as sstables
	rowOverhead    = 5       // typical bytes per entry that a Pebble batch adds
)

// keyFilter lets a read skip the files that lack its key. After a restore, each of hundreds of files
// may span all keys. Ten bits for each key give 1% of false positives.
const keyFilter = bloom.FilterPolicy(10)

// pebbleEngine implements Engine.
type pebbleEngine struct {
	dir       string
	db        *pebble.DB
	files     *walFS                     // the file system, on which Pebble's syncs of the WAL do nothing
	scheduler *compactionScheduler       // postpones compactions during Open and bursts of ingestions
	deletions *rangeDeletions            // decides when range deletions need a flush
	fatal     atomic.Pointer[fatalError] // set once Pebble cannot go on, as after a failed WAL write
	// ingestMu is held exclusively to ingest an sstable, and shared by the other calls of Apply. An
	// ingestion first really syncs the WAL, and no batch can be written between that sync and the
	// ingestion. A power loss therefore cannot keep the sstable and lose an earlier batch.
	ingestMu  sync.RWMutex
	ingestSeq atomic.Uint64 // numbers the temporary files of ingestions
}

func open(fs vfs.FS, dir string, o Options) (*pebbleEngine, error) {
	if o.CacheBytes == 0 {
		o.CacheBytes = memlimit.Current().BlockCache
	}
	if o.Log == nil {
		o.Log = slog.Default()
	}
	if err := checkSpaceToOpen(fs, dir); err != nil {
		return nil, fmt.Errorf("state in %s: %w", dir, err)
	}
	e := &pebbleEngine{dir: dir, files: &walFS{FS: fs}, scheduler: newCompactionScheduler()}
	e.deletions = newRangeDeletions()
	// See docs/internals/streams.md for the measurements behind these options.
	options := &pebble.Options{
		FS:        e.files,
		CacheSize: o.CacheBytes,
		// The next format version records sync offsets in the WAL. Our syncs are no-ops, so it
		// would report corruption after a power loss.
		FormatMajorVersion:          pebble.FormatColumnarBlocks,
		MemTableSize:                memTableBytes,
		MemTableStopWritesThreshold: memTables,
		L0CompactionThreshold:       12,  // halves the compaction work for random keys, compared with 4
		L0StopWritesThreshold:       100, // a restore ingests files faster than they are compacted
		Logger:                      logger{e, o.Log},
		EventListener: &pebble.EventListener{
			DataCorruption: func(i pebble.DataCorruptionInfo) {
				o.Log.Error("state store is corrupt", "dir", dir, "details", i.String())
			},
		},
	}
	options.Experimental.CompactionScheduler = e.scheduler
	for i := range options.Levels {
		options.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
		options.Levels[i].FilterPolicy = keyFilter
	}
	db, err := pebble.Open(dir, options)
	if err != nil {
		return nil, fmt.Errorf("state in %s: %w", dir, err)
	}
	e.db = db
	e.scheduler.enable()
	return e, nil
}

func (e *pebbleEngine) Get(key, dst []byte) ([]byte, bool, error) {
	value, closer, err := e.db.Get(key)
	if err == pebble.ErrNotFound {
		return dst, false, nil
	}
	if err != nil {
		return dst, false, e.wrap(err)
	}
	dst = append(dst, value...)
	return dst, true, e.wrap(closer.Close())
}

func (e *pebbleEngine) GetMany(keys [][]byte, found func(i int, value []byte)) error {
	if len(keys) == 0 {
		return nil
	}
	end := append(bytes.Clone(keys[len(keys)-1]), 0) // the first key after the last; keys is sorted
	rows, err := e.db.NewIter(&pebble.IterOptions{LowerBound: keys[0], UpperBound: end})
	if err != nil {
		return e.wrap(err)
	}
	for i, key := range keys {
		if !rows.SeekGE(key) {
			break // no more keys, or an error that Close returns
		}
		if bytes.Equal(rows.Key(), key) {
			found(i, rows.Value())
		}
	}
	return e.wrap(rows.Close())
}

func (e *pebbleEngine) Scan(low, high []byte, backward bool) state.Rows {
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: bytes.Clone(low), UpperBound: bytes.Clone(high)})
	return &rows{Iterator: it, engine: e, backward: backward, err: e.wrap(err)}
}

// rows adapts a Pebble iterator to state.Rows.
type rows struct {
	*pebble.Iterator  // nil after an error
	engine            *pebbleEngine
	backward, started bool
	start             []byte // the key of the last seek; nil without one
	err               error
}

func (r *rows) Seek(key []byte) { r.seek(key, false /* backward */) }

func (r *rows) SeekBackward(end []byte) { r.seek(end, true /* backward */) }

func (r *rows) seek(key []byte, backward bool) {
	r.start = append(r.start[:0], key...)
	r.backward = backward
	r.started = false
}

func (r *rows) Next() bool {
	first := !r.started
	r.started = true
	switch {
	case r.Iterator == nil:
		return false
	case first && r.backward && r.start != nil:
		return r.SeekLT(r.start)
	case first && r.backward:
		return r.Last()
	case first && r.start != nil:
		return r.SeekGE(r.start)
	case first:
		return r.First()
	case r.backward:
		return r.Prev()
	}
	return r.Iterator.Next()
}

func (r *rows) Err() error {
	if r.Iterator != nil {
		return r.engine.wrap(r.Error())
	}
	return r.err
}

func (r *rows) Close() error {
	if r.Iterator != nil {
		return r.engine.wrap(r.Iterator.Close())
	}
	return nil
}

func (e *pebbleEngine) Apply(b *state.Batch) (err error) {
	if f := e.fatal.Load(); f != nil {
		return e.wrap(f)
	}
	defer e.recoverFatal(&err)
	if err := checkFreeSpace(e.files, e.dir, memTables*memTableBytes+uint64(b.Size())); err != nil {
		return e.wrap(err)
	}
	if b.Size() >= minIngestBytes && !b.HasRanges() {
		return e.wrap(e.ingest(b))
	}
	e.ingestMu.RLock()
	defer e.ingestMu.RUnlock()
	changes := e.db.NewBatchWithSize(b.Size()+rowOverhead*b.Len(), pebble.WithMaxRetainedSizeBytes(minIngestBytes))
	defer func() { _ = changes.Close() }()
	for c := range b.All() {
		switch c.Op {
		case state.Set:
			err = changes.Set(c.Key, c.Value, nil)
		case state.Delete:
			err = changes.Delete(c.Key, nil)
		case state.DeleteRange:
			start, end := c.Key, c.Value // a range deletion keeps its exclusive end in Value
			err = changes.DeleteRange(start, end, nil)
		}
		if err != nil {
			return e.wrap(err)
		}
	}
	err = changes.Commit(pebble.Sync) // waits only for the write, as e.files skips the sync
	if err == nil && e.deletions.add(b) {
		_, err = e.db.AsyncFlush()
	}
	return e.wrap(err)
}

func (e *pebbleEngine) Size() int64 { return int64(e.db.Metrics().DiskSpaceUsage()) }

func (e *pebbleEngine) Compact(ctx context.Context, low, high []byte) (err error) {
	if f := e.fatal.Load(); f != nil {
		return e.wrap(f)
	}
	defer e.recoverFatal(&err)
	return e.wrap(e.db.Compact(ctx, low, high, false /* parallelize */))
}

func (e *pebbleEngine) Close() error {
	if f := e.fatal.Load(); f != nil {
		return e.wrap(f) // Pebble's Close would wait for the failed write
	}
	return e.wrap(e.db.Close())
}

func (e *pebbleEngine) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("state in %s: %w", e.dir, err)
}
