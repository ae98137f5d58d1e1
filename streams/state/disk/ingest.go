package disk

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/moldau/moldau/streams/state"
)

// ingest applies a large batch as a sorted file that becomes part of the tree, which spares it the log, the memtable and a
// compaction: a restore is made of such batches (P-12).
func (e *Engine) ingest(b *state.Batch) error {
	// Pebble moves it. One that a crash left is removed by Pebble, which has such names for itself while it opens.
	name := e.files.PathJoin(e.dir, fmt.Sprintf("temporary.%06d.dbtmp", e.ingestSeq.Add(1)))
	if err := e.writeSSTable(name, b); err != nil {
		_ = e.files.Remove(name) // it may not even be there
		return err
	}
	e.ingestMu.Lock()
	defer e.ingestMu.Unlock()
	// The file is synced. What was applied before it must be too, or a loss of power would leave the later without the
	// earlier.
	if err := e.files.syncWAL(); err != nil {
		return err
	}
	e.scheduler.beforeIngest()
	return e.db.Ingest(context.Background(), []string{name})
}

// writeSSTable makes a sorted file of a batch, and syncs it.
func (e *Engine) writeSSTable(name string, b *state.Batch) error {
	f, err := e.files.Create(name, "load")
	if err != nil {
		return err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		TableFormat: e.db.TableFormat(),
		Compression: sstable.NoCompression,
		Comparer:    pebble.DefaultComparer,
	})
	for step := range b.Steps() {
		for _, c := range step {
			if c.Op == state.Set {
				err = w.Set(c.Key, c.Value)
			} else {
				err = w.Delete(c.Key)
			}
			if err != nil {
				_ = w.Close()
				return err
			}
		}
	}
	return w.Close()
}
