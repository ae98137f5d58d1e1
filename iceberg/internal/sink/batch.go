package sink

import (
	"context"
	"maps"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/iceberg/internal/rows"
)

// These are sizes before compression, as sizeOf estimates them.
const (
	appendBytesMax = 128 << 20 // of one commit
	chunkBytesMax  = 1 << 20   // of the rows that go to the Parquet writer together
	// firstChunkBytesMax saves a quiet table the memory of an open file.
	firstChunkBytesMax = 4 << 20
	// scatteredChunkBytesMax is for rows of more than openDaysMax days, each of which gets its own file.
	scatteredChunkBytesMax = 32 << 20
)

// openDaysMax limits the open files of a table, which has one for each day.
const openDaysMax = 8

// commitFilesMax ends a batch whose timestamps are spread over years.
const commitFilesMax = 1000

// A batch collects the rows of one commit.
type batch interface {
	add(ctx context.Context, r *kgo.Record, row rows.Row) error
	isFull() bool
	// memory estimates the bytes that a commit would free.
	memory() int
	// finish writes the files that apply the batch to the current version of its table.
	finish(ctx context.Context, current *table.Table) (files, error)
	// discard waits for the batch's goroutines, after the context of add has ended.
	discard()
}

type files struct{ data, deletes, replacedDeletes []iceberg.DataFile }

// newBatch takes the index of an upsert table, or nil.
func newBatch(t *table.Table, index *keyIndex) (batch, error) {
	schema, err := arrowSchema(t)
	if err != nil {
		return nil, err
	}
	b := &appendBatch{
		table:     t,
		isByDay:   !t.Spec().IsUnpartitioned(),
		chunk:     rows.NewBuilder(schema),
		chunkDays: map[int64]bool{},
		openDays:  map[int64]bool{},
	}
	if index != nil {
		return &upsertBatch{appendBatch: b, index: index, latest: map[keyHash]change{}}, nil
	}
	return b, nil
}

// sizeOf estimates the bytes of a row.
func sizeOf(r *kgo.Record, row rows.Row) int {
	const bytesPerColumn = 8
	size := len(r.Key) + len(r.Value) + bytesPerColumn*len(row)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return size
}

// appendBatch compresses its rows chunk by chunk.
type appendBatch struct {
	table   *table.Table
	isByDay bool
	bytes   int

	chunk      rows.Builder
	chunkBytes int
	chunkDays  map[int64]bool

	writer   *fileWriter // nil while no file is open
	openDays map[int64]bool
	written  []iceberg.DataFile
}

func (b *appendBatch) isFull() bool {
	return b.bytes >= appendBytesMax || len(b.written) >= commitFilesMax
}

func (b *appendBatch) add(ctx context.Context, r *kgo.Record, row rows.Row) error {
	b.chunk.Append(row)
	b.chunkBytes += sizeOf(r, row)
	if b.isByDay {
		micros, _ := rows.Timestamp(r) // the count of days need not be exact
		b.chunkDays[micros/(24*time.Hour).Microseconds()] = true
	}
	if b.chunkBytes < b.chunkLimit() {
		return nil
	}
	return b.writeChunk(ctx)
}

func (b *appendBatch) chunkLimit() int {
	switch {
	case len(b.chunkDays) > openDaysMax:
		return scatteredChunkBytesMax
	case b.writer == nil:
		return firstChunkBytesMax
	}
	return chunkBytesMax
}

func (b *appendBatch) memory() int {
	const compression = 4
	return 2*b.chunkBytes + len(b.openDays)*rowGroupBytes + b.bytes/compression
}

func (b *appendBatch) writeChunk(ctx context.Context) error {
	chunk := b.chunk.NewRecordBatch()
	if b.chunkLimit() == chunkBytesMax {
		b.chunk.ReserveLike(chunk)
	}
	b.bytes += b.chunkBytes
	b.chunkBytes = 0
	maps.Copy(b.openDays, b.chunkDays)
	clear(b.chunkDays)
	if len(b.openDays) <= openDaysMax {
		if b.writer == nil {
			b.writer = startFileWriter(ctx, b.table, chunk.Schema(), table.WithMaxWriteWorkers(1))
		}
		return b.writer.write(chunk)
	}
	if err := b.closeFiles(); err != nil {
		return err
	}
	// This writes the days of one chunk one after the other, however many there are.
	b.writer = startFileWriter(ctx, b.table, chunk.Schema(), table.WithClusteredWrite())
	if err := b.writer.write(chunk); err != nil {
		return err
	}
	return b.closeFiles()
}

func (b *appendBatch) closeFiles() error {
	clear(b.openDays)
	if b.writer == nil {
		return nil
	}
	written, err := b.writer.close()
	b.writer = nil
	b.written = append(b.written, written...)
	return err
}

func (b *appendBatch) finish(ctx context.Context, current *table.Table) (files, error) {
	b.table = current // the keys that the catalog has vended for the earlier one may have expired
	if b.chunk.Len() > 0 {
		if err := b.writeChunk(ctx); err != nil {
			return files{}, err
		}
	}
	err := b.closeFiles()
	return files{data: b.written}, err
}

func (b *appendBatch) discard() { _ = b.closeFiles() } // the session has already failed
