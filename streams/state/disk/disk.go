// Package disk keeps the rows of package state in files, by way of Pebble, so that a program that starts again goes on with
// them. It is apart from package state so that only programs that use it link Pebble.
package disk

import (
	"bytes"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/moldau/moldau/streams/state"
)

// Options may be left at their zero values.
type Options struct {
	CacheBytes int64        // memory for blocks of files; 64 MiB for 0
	Log        *slog.Logger // is told what fails in the background; slog.Default() for nil
}

const (
	defaultCacheBytes = 64 << 20
	memTableBytes     = 12 << 20 // with 4 MiB each commit of 10,000 rows became a file of its own; with 64 random writes miss the processor's caches
	memTables         = 2        // that are written at once; then commits wait
	minIngestBytes    = 4 << 20  // batches from here on become a file at once
	rowOverhead       = 5        // what Pebble's batches add to a row, mostly
)

// Engine is a state.Engine in one directory. A commit is written to a log and not synced: the operating system has it when
// Apply returns, so a process that is killed loses nothing, and commits do not wait for the disk.
type Engine struct {
	dir       string
	db        *pebble.DB
	files     *walFS
	scheduler *compactionScheduler
	fatal     atomic.Pointer[fatalError]
	ingestMu  sync.RWMutex // a load excludes every Apply, which then is either before it and synced, or behind it
	ingestSeq atomic.Uint64
}

// Open opens the engine in dir, which is made if it is not there. One process at a time can have it open. Where the disk is too full for it to
// begin, the error says how much room it needs.
func Open(dir string, o Options) (*Engine, error) { return open(vfs.Default, dir, o) }

func open(fs vfs.FS, dir string, o Options) (*Engine, error) {
	if o.CacheBytes == 0 {
		o.CacheBytes = defaultCacheBytes
	}
	if o.Log == nil {
		o.Log = slog.Default()
	}
	if err := checkSpaceToOpen(fs, dir); err != nil {
		return nil, fmt.Errorf("state in %s: %w", dir, err)
	}
	e := &Engine{dir: dir, files: &walFS{FS: fs}, scheduler: newCompactionScheduler()}
	// Figures in docs/adr/0015-pebble.md. (P-13)
	options := &pebble.Options{
		FS:        e.files,
		CacheSize: o.CacheBytes,
		// The next version keeps in the log how far it is synced, and takes what a loss of power left of ours for damage.
		FormatMajorVersion:          pebble.FormatColumnarBlocks,
		MemTableSize:                memTableBytes,
		MemTableStopWritesThreshold: memTables,
		L0StopWritesThreshold:       100, // a restore makes a file of each batch, faster than they are merged
		Logger:                      logger{e, o.Log},
		EventListener: &pebble.EventListener{
			DataCorruption: func(i pebble.DataCorruptionInfo) { o.Log.Error("state is damaged", "dir", dir, "what", i.String()) },
		},
	}
	options.Experimental.CompactionScheduler = e.scheduler
	for i := range options.Levels {
		options.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.NoCompression }
	}
	db, err := pebble.Open(dir, options)
	if err != nil {
		return nil, fmt.Errorf("state in %s: %w", dir, err)
	}
	e.db = db
	e.scheduler.enable()
	return e, nil
}

// Get implements state.Engine.
func (e *Engine) Get(key, dst []byte) ([]byte, bool, error) {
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

// GetMany implements state.Engine.
func (e *Engine) GetMany(keys [][]byte, found func(i int, value []byte)) error {
	if len(keys) == 0 {
		return nil
	}
	end := append(bytes.Clone(keys[len(keys)-1]), 0)
	rows, err := e.db.NewIter(&pebble.IterOptions{LowerBound: keys[0], UpperBound: end})
	if err != nil {
		return e.wrap(err)
	}
	for i, key := range keys {
		if !rows.SeekGE(key) {
			break // of the last row, or of an error, which Close returns
		}
		if bytes.Equal(rows.Key(), key) {
			found(i, rows.Value())
		}
	}
	return e.wrap(rows.Close())
}

// Scan implements state.Engine.
func (e *Engine) Scan(low, high []byte, backward bool) state.Rows {
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: bytes.Clone(low), UpperBound: bytes.Clone(high)})
	return &rows{Iterator: it, engine: e, backward: backward, err: e.wrap(err)}
}

// rows adds to Pebble's iterator where it begins.
type rows struct {
	*pebble.Iterator  // nil after an error
	engine            *Engine
	backward, started bool
	err               error
}

func (r *rows) Next() bool {
	first := !r.started
	r.started = true
	switch {
	case r.Iterator == nil:
		return false
	case first && r.backward:
		return r.Last()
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

// Apply implements state.Engine.
func (e *Engine) Apply(b *state.Batch) (err error) {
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
			err = changes.DeleteRange(c.Key, c.Value, nil)
		}
		if err != nil {
			return e.wrap(err)
		}
	}
	return e.wrap(changes.Commit(pebble.Sync)) // which waits for the write alone: see files
}

// Size is the number of bytes of all files.
func (e *Engine) Size() int64 { return int64(e.db.Metrics().DiskSpaceUsage()) }

// Close implements state.Engine.
func (e *Engine) Close() error {
	if f := e.fatal.Load(); f != nil {
		return e.wrap(f) // Pebble would wait for what failed
	}
	return e.wrap(e.db.Close())
}

func (e *Engine) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("state in %s: %w", e.dir, err)
}
