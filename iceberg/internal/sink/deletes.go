package sink

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"slices"
	"strings"

	"github.com/RoaringBitmap/roaring/v2/roaring64"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/iceberg/internal/rows"
)

// rowSet has the positions of rows, by the path of their data file.
type rowSet map[string]*roaring64.Bitmap

func (s rowSet) inFile(path string) *roaring64.Bitmap {
	if s[path] == nil {
		s[strings.Clone(path)] = roaring64.New()
	}
	return s[path]
}

// readDeletes returns the rows that the position delete files of tasks name.
func readDeletes(ctx context.Context, t *table.Table, tasks []table.FileScanTask) (rowSet, error) {
	store, err := t.FS(ctx)
	if err != nil {
		return nil, err
	}
	deleted := rowSet{}
	for _, deletes := range table.CollectSafePositionDeletes(tasks) {
		if err := deleted.addFile(ctx, store, deletes.FilePath()); err != nil {
			return nil, err
		}
	}
	return deleted, nil
}

func (s rowSet) addFile(ctx context.Context, store icebergio.IO, location string) error {
	input, err := store.Open(location)
	if err != nil {
		return err
	}
	defer input.Close()
	parsed, err := file.NewParquetReader(input)
	if err != nil {
		return err
	}
	properties := pqarrow.ArrowReadProperties{BatchSize: scanRows}
	reader, err := pqarrow.NewFileReader(parsed, properties, memory.DefaultAllocator)
	if err != nil {
		return err
	}
	columns := parsed.MetaData().Schema
	indexes := []int{columns.ColumnIndexByName("file_path"), columns.ColumnIndexByName("pos")}
	chunks, err := reader.GetRecordReader(ctx, indexes, nil /* all row groups */)
	if err != nil {
		return err
	}
	defer chunks.Release()
	for chunks.Next() {
		paths := chunks.RecordBatch().Column(0)
		for i, position := range chunks.RecordBatch().Column(1).(*array.Int64).Values() {
			s.inFile(paths.ValueStr(i)).Add(uint64(position))
		}
	}
	return chunks.Err()
}

// countUsers returns the number of data files to which each delete file may apply, by its path.
func countUsers(tasks []table.FileScanTask) map[string]int {
	users := map[string]int{}
	for _, task := range tasks {
		for _, deletes := range task.DeleteFiles {
			users[deletes.FilePath()]++
		}
	}
	return users
}

// encodeDeletes writes the positions in ascending order, as the specification demands.
func encodeDeletes(w io.Writer, path string, deleted *roaring64.Bitmap) (*metadata.FileMetaData, error) {
	properties := parquet.NewWriterProperties(
		parquet.WithCompression(compress.Codecs.Zstd),
		parquet.WithCompressionLevel(1),
		parquet.WithDictionaryFor("pos", false),
		parquet.WithDataPageSize(pageBytes/8),
	)
	writer, err := pqarrow.NewFileWriter(table.PositionalDeleteArrowSchema, w, properties, pqarrow.DefaultWriterProps())
	if err != nil {
		return nil, err
	}
	builder := rows.NewBuilder(table.PositionalDeleteArrowSchema)
	paths := builder.Field(0).(*array.StringBuilder)
	for positions := range slices.Chunk(deleted.ToArray(), scanRows) {
		builder.Reserve(len(positions))
		paths.ReserveData(len(positions) * len(path))
		for _, position := range positions {
			paths.Append(path)
			builder.Field(1).(*array.Int64Builder).Append(int64(position))
		}
		if err := writer.WriteBuffered(builder.NewRecordBatch()); err != nil {
			return nil, err
		}
	}
	if err := writer.Close(); err != nil {
		return nil, err
	}
	return writer.FileMetadata()
}

// writeDeletes writes the position delete file of an unpartitioned data file, unless it would be empty.
func writeDeletes(
	ctx context.Context, t *table.Table, path string, deleted *roaring64.Bitmap,
) ([]iceberg.DataFile, error) {
	if deleted.IsEmpty() {
		return nil, nil
	}
	var encoded bytes.Buffer
	footer, err := encodeDeletes(&encoded, path, deleted)
	if err != nil {
		return nil, err
	}
	locations, err := t.LocationProvider()
	if err != nil {
		return nil, err
	}
	store, err := t.FS(ctx)
	if err != nil {
		return nil, err
	}
	location := locations.NewDataLocation(rand.Text() + "-deletes.parquet")
	if err := store.(icebergio.WriteFileIO).WriteFile(location, encoded.Bytes()); err != nil {
		return nil, err
	}
	written, err := table.DataFileFromMetadata(table.DataFileArgs{
		Schema:     iceberg.PositionalDeleteSchema,
		Spec:       t.Spec(),
		Format:     iceberg.ParquetFile,
		Metadata:   footer,
		FilePath:   location,
		FileSize:   int64(encoded.Len()),
		Content:    iceberg.EntryContentPosDeletes,
		Properties: iceberg.Properties{table.DefaultWriteMetricsModeKey: "full"}, // readers prune by the paths
	})
	return []iceberg.DataFile{written}, err
}
