package sink

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/iceberg/internal/rows"
)

const (
	// upsertBytesMax is less than appendBytesMax, because the rows stay in memory uncompressed.
	upsertBytesMax = 16 << 20
	// scanRows is the number of rows that are read together.
	scanRows = 4096
)

// upsertBatch keeps the last change of each key. finish writes position deletes for the rows that they
// replace.
//
// Transaction.Delete of iceberg-go 0.7.0 would read all columns, delete rows that are already
// deleted, and add a snapshot in which the new rows are missing.
type upsertBatch struct {
	*appendBatch
	index     *keyIndex
	latest    map[keyHash]change
	heldBytes int // also of replaced changes, whose fetch responses may still be in memory
}

type change struct {
	record *kgo.Record
	row    rows.Row
	origin origin
}

func (b *upsertBatch) memory() int {
	const changeBytes = 300 // of a kgo.Record and an entry of latest
	return 2*b.heldBytes + changeBytes*len(b.latest)
}

func (b *upsertBatch) isFull() bool { return b.heldBytes >= upsertBytesMax }

func (b *upsertBatch) add(ctx context.Context, r *kgo.Record, row rows.Row) error {
	b.heldBytes += sizeOf(r, row)
	if r.Key == nil { // it is kept as invalid
		return b.appendBatch.add(ctx, r, row)
	}
	micros, _ := rows.Timestamp(r)
	c := change{record: r, row: row, origin: newOrigin(r.Partition, micros)}
	key := b.index.hash(r.Key)
	if earlier, ok := b.latest[key]; !ok || c.origin.replaces(earlier.origin) {
		b.latest[key] = c
	}
	return nil
}

func (b *upsertBatch) finish(ctx context.Context, current *table.Table) (files, error) {
	b.table = current // as in appendBatch.finish
	if err := b.index.update(ctx, current); err != nil {
		return files{}, fmt.Errorf("index the keys: %w", err)
	}
	for key, c := range b.latest {
		if isNewer := b.index.deleteRow(key, c.origin); !isNewer {
			delete(b.latest, key)
		}
	}
	byOffset := func(x, y change) int { return cmp.Compare(x.record.Offset, y.record.Offset) }
	for _, c := range slices.SortedFunc(maps.Values(b.latest), byOffset) { // which compresses better
		if c.record.Value == nil {
			continue
		}
		if err := b.appendBatch.add(ctx, c.record, c.row); err != nil {
			return files{}, err
		}
	}
	added, err := b.appendBatch.finish(ctx, current)
	if err != nil {
		return files{}, err
	}
	for _, data := range added.data {
		b.index.addFile(data)
	}
	err = b.index.writeChanges(ctx, current, &added)
	return added, err
}

// planWholeFiles returns one task for each data file. PlanFiles splits the large ones.
func planWholeFiles(ctx context.Context, t *table.Table) ([]table.FileScanTask, error) {
	parts, err := t.Scan().PlanFiles(ctx)
	if err != nil {
		return nil, err
	}
	var tasks []table.FileScanTask
	isPlanned := map[string]bool{}
	for _, task := range parts {
		if !isPlanned[task.File.FilePath()] {
			isPlanned[task.File.FilePath()] = true
			task.Start, task.Length = 0, task.File.FileSizeBytes()
			tasks = append(tasks, task)
		}
	}
	return tasks, nil
}
