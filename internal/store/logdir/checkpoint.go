package logdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Checkpoint names a checkpoint file of a log directory.
type Checkpoint string

// The checkpoint files, with Kafka's names.
const (
	RecoveryPoints Checkpoint = "recovery-point-offset-checkpoint"
	HighWatermarks Checkpoint = "replication-offset-checkpoint"
	LogStarts      Checkpoint = commitlog.LogStartCheckpointName
	// FirstDirty holds the first dirty offset of each compacted log.
	FirstDirty Checkpoint = "cleaner-offset-checkpoint"
)

// ReadCheckpoint reads a checkpoint file. A missing file is empty, and an unreadable one yields an
// error that names it.
func (d *Directory) ReadCheckpoint(c Checkpoint) (map[moldau.TopicPartition]moldau.Offset, error) {
	m, err := ReadOffsets(d.fsys, d.path, c)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return m, err
}

// ReadOffsets reads the checkpoint file c in the log directory dir. The map is never nil: a missing
// file yields an empty map and fs.ErrNotExist.
func ReadOffsets(fsys env.FS, dir string, c Checkpoint) (map[moldau.TopicPartition]moldau.Offset, error) {
	m := make(map[moldau.TopicPartition]moldau.Offset)
	err := commitlog.ReadCheckpoint(fsys, dir, string(c), 3, func(f []string) error {
		tp, o, err := parseOffsetRow(f)
		m[tp] = o
		return err
	})
	return m, err
}

func parseOffsetRow(f []string) (moldau.TopicPartition, moldau.Offset, error) {
	partition, err := strconv.ParseUint(f[1], 10, 31)
	if err != nil || f[0] == "" {
		return moldau.TopicPartition{}, 0, fmt.Errorf("%q %q is not a partition", f[0], f[1])
	}
	o, err := strconv.ParseUint(f[2], 10, 63)
	if err != nil {
		return moldau.TopicPartition{}, 0, fmt.Errorf("%q is not an offset", f[2])
	}
	return moldau.TopicPartition{Topic: f[0], Partition: int32(partition)}, moldau.Offset(o), nil
}

// WriteCheckpoint atomically replaces a checkpoint file. After a transient error the old file is
// intact.
func (d *Directory) WriteCheckpoint(c Checkpoint, m map[moldau.TopicPartition]moldau.Offset) error {
	if err := WriteOffsets(d.fsys, d.path, c, m); err != nil {
		return commitlog.WrapTransient(err)
	}
	return nil
}

// WriteOffsets replaces the checkpoint file c of the log directory dir.
func WriteOffsets(fsys env.FS, dir string, c Checkpoint, m map[moldau.TopicPartition]moldau.Offset) error {
	tps := sortedPartitions(m)
	return commitlog.WriteCheckpoint(fsys, dir, string(c), len(tps), func(b []byte, i int) []byte {
		b = append(b, tps[i].Topic...)
		b = strconv.AppendInt(append(b, ' '), int64(tps[i].Partition), 10)
		return strconv.AppendInt(append(b, ' '), int64(m[tps[i]]), 10)
	})
}

// sortedPartitions returns the keys of m, sorted by topic and partition.
func sortedPartitions[V any](m map[moldau.TopicPartition]V) []moldau.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), func(a, b moldau.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}
