package sink

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/RoaringBitmap/roaring/v2/roaring64"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/iceberg/internal/rows"
)

// A keyIndex finds the row of a key in an upsert table. It is derived from the table's files, so it
// follows maintenance and other engines by reading only the files that are new to it. It changes ahead
// of a commit, and must be discarded if that fails.
type keyIndex struct {
	seeds [2]maphash.Seed
	// rows may have entries of files that are gone. It has no pointers for the garbage collector to follow.
	rows       map[keyHash]rowEntry
	files      map[uint32]*indexedFile // by a number that is not used again
	lastFile   uint32
	snapshotID int64 // that files describes, or 0
}

// Among a billion keys, two have the same keyHash with a probability of 1e-21.
type keyHash [2]uint64

type rowEntry struct{ file, position uint32 }

// origin has the timestamp of a record in milliseconds, above the lowest 16 bits of its partition.
type origin uint64

func newOrigin(partition int32, micros int64) origin {
	return origin(max(micros, 0)/1000)<<16 | origin(uint16(partition))
}

// replaces reports whether a record follows one of its key that was read before it. A key moves when
// partitions are added, and only timestamps order the records of two partitions.
func (o origin) replaces(earlier origin) bool {
	return uint16(o) == uint16(earlier) || o>>16 >= earlier>>16
}

type indexedFile struct {
	data        iceberg.DataFile
	deleteFiles []iceberg.DataFile
	deleted     *roaring64.Bitmap // positions
	origins     []origin          // by position; nil until the keys are read
	// isChanged says that the next commit replaces deleteFiles by one for this data file alone.
	isChanged bool
}

func newKeyIndex() *keyIndex {
	return &keyIndex{
		seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()},
		rows:  map[keyHash]rowEntry{},
		files: map[uint32]*indexedFile{},
	}
}

func (k *keyIndex) hash(key []byte) keyHash {
	return keyHash{maphash.Bytes(k.seeds[0], key), maphash.Bytes(k.seeds[1], key)}
}

// deleteRow deletes the row of a key, if it has one. It returns false if that is newer than the change.
func (k *keyIndex) deleteRow(key keyHash, change origin) bool {
	row := k.rows[key]
	if file := k.files[row.file]; file != nil {
		if !change.replaces(file.origins[row.position]) {
			return false
		}
		file.deleted.Add(uint64(row.position))
		file.isChanged = true
		delete(k.rows, key)
	}
	return true
}

func (k *keyIndex) addFile(data iceberg.DataFile) *indexedFile {
	k.lastFile++
	k.files[k.lastFile] = &indexedFile{data: data, deleted: roaring64.New()}
	return k.files[k.lastFile]
}

// update makes the index that of the table's current snapshot.
func (k *keyIndex) update(ctx context.Context, t *table.Table) error {
	if k.snapshotID != currentSnapshotID(t) {
		if err := k.updateFiles(ctx, t); err != nil {
			return err
		}
		k.snapshotID = currentSnapshotID(t)
	}
	for id, file := range k.files {
		if file.origins != nil {
			continue
		}
		if err := k.readKeys(ctx, t, id); err != nil {
			return fmt.Errorf("read the keys of %s: %w", file.data.FilePath(), err)
		}
	}
	return nil
}

// updateFiles takes a file for new if somebody else has changed its deletes.
func (k *keyIndex) updateFiles(ctx context.Context, t *table.Table) error {
	tasks, err := planWholeFiles(ctx, t)
	if err != nil {
		return err
	}
	unknown := map[string]table.FileScanTask{}
	for _, task := range tasks {
		unknown[task.File.FilePath()] = task
	}
	isSame := func(a, b iceberg.DataFile) bool { return a.FilePath() == b.FilePath() }
	for id, file := range k.files {
		task, exists := unknown[file.data.FilePath()]
		if exists && slices.EqualFunc(task.DeleteFiles, file.deleteFiles, isSame) {
			delete(unknown, file.data.FilePath())
		} else {
			delete(k.files, id)
		}
	}
	deleted, err := readDeletes(ctx, t, slices.Collect(maps.Values(unknown)))
	if err != nil {
		return err
	}
	for path, task := range unknown {
		file := k.addFile(task.File)
		file.deleteFiles = task.DeleteFiles
		file.deleted = deleted.inFile(path)
	}
	// A delete file of several data files can only be replaced for all of them at once.
	users := countUsers(tasks)
	isShared := func(deletes iceberg.DataFile) bool { return users[deletes.FilePath()] > 1 }
	for _, file := range k.files {
		file.isChanged = len(file.deleteFiles) > 1 || slices.ContainsFunc(file.deleteFiles, isShared)
	}
	return nil
}

func (k *keyIndex) readKeys(ctx context.Context, t *table.Table, id uint32) error {
	file := k.files[id]
	// Without its deletes, a row's index is its position.
	allRows := table.FileScanTask{File: file.data, Length: file.data.FileSizeBytes()}
	columns := table.WithSelectedFields(rows.KeyColumn, rows.PartitionColumn, rows.TimestampColumn)
	scan := t.Scan(columns, table.WithArrowBatchSize(scanRows))
	schema, chunks, err := scan.ReadTasks(ctx, []table.FileScanTask{allRows})
	if err != nil {
		return err
	}
	file.origins = make([]origin, 0, file.data.Count())
	for chunk, err := range chunks {
		if err != nil {
			return err
		}
		keys := chunk.Column(schema.FieldIndices(rows.KeyColumn)[0]).(*array.Binary)
		partitions := chunk.Column(schema.FieldIndices(rows.PartitionColumn)[0]).(*array.Int32)
		timestamps := chunk.Column(schema.FieldIndices(rows.TimestampColumn)[0]).(*array.Timestamp)
		for i := range keys.Len() {
			position := len(file.origins)
			file.origins = append(file.origins, 0)
			if timestamps.IsValid(i) {
				file.origins[position] = newOrigin(partitions.Value(i), int64(timestamps.Value(i)))
			}
			if keys.IsValid(i) && !file.deleted.Contains(uint64(position)) {
				k.rows[k.hash(keys.Value(i))] = rowEntry{file: id, position: uint32(position)}
			}
		}
		chunk.Release()
	}
	if int64(len(file.origins)) != file.data.Count() {
		return fmt.Errorf("found %d of its %d rows", len(file.origins), file.data.Count())
	}
	return nil
}

// writeChanges adds the new delete files to a commit, and those that they replace.
func (k *keyIndex) writeChanges(ctx context.Context, t *table.Table, commit *files) error {
	var writing errgroup.Group
	writing.SetLimit(4) // each waits for the store
	var changed []*indexedFile
	var before []table.FileScanTask
	for _, file := range k.files {
		if !file.isChanged {
			continue
		}
		changed = append(changed, file)
		before = append(before, table.FileScanTask{DeleteFiles: file.deleteFiles})
		file.isChanged = false
		writing.Go(func() (err error) {
			file.deleteFiles, err = writeDeletes(ctx, t, file.data.FilePath(), file.deleted)
			return err
		})
	}
	err := writing.Wait()
	for _, file := range changed {
		commit.deletes = append(commit.deletes, file.deleteFiles...)
	}
	commit.replacedDeletes = table.CollectSafePositionDeletes(before)
	return err
}

// isMostlyDeleted reports whether each commit may write more deletes than the table has rows.
func (k *keyIndex) isMostlyDeleted() bool {
	const worthMerging = 100_000
	var all, deleted int64
	for _, file := range k.files {
		all += file.data.Count()
		deleted += int64(file.deleted.GetCardinality())
	}
	return deleted > max(all/2, worthMerging)
}
