package logdir

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// movesName is the file in a log directory that lists the partitions being moved to another log
// directory of this broker.
const movesName = "moldau.moves"

// Move records that a partition's log was copied to the log directory To on the same broker. To
// owns the partition as soon as the partition directory exists there.
//
// The record is made durable in the source directory before that happens, and removed once the
// cluster metadata has the new location. A broker that restarts in between can therefore determine
// the owner, or detect that it cannot.
type Move struct {
	Partition moldau.TopicPartition
	TopicID   ident.TopicID
	To        ident.DirectoryID
}

// ReadMoves reads the list of moves. A missing file is an empty list.
func (d *Directory) ReadMoves() ([]Move, error) {
	var moves []Move
	const fields = 4 // topic, partition, topic ID and destination
	err := commitlog.ReadCheckpoint(d.fsys, d.path, movesName, fields, func(f []string) error {
		tp, _, err := parseOffsetRow([]string{f[0], f[1], "0" /* offset */})
		if err != nil {
			return err
		}
		m := Move{Partition: tp}
		if m.TopicID, err = ident.ParseUUID(f[2]); err != nil {
			return err
		}
		m.To, err = ident.ParseUUID(f[3])
		moves = append(moves, m)
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return moves, nil
}

// WriteMoves atomically replaces the list of moves.
func (d *Directory) WriteMoves(moves []Move) error {
	return commitlog.WriteCheckpoint(d.fsys, d.path, movesName, len(moves), func(b []byte, i int) []byte {
		m := moves[i]
		return fmt.Appendf(b, "%s %d %v %v", m.Partition.Topic, m.Partition.Partition, m.TopicID, m.To)
	})
}

const futureSuffix = "-future" // marks the directory of a future log

// FutureName returns Kafka's directory name for a future log. unique must differ for every copy.
// The topic is not shortened, so the caller must refuse a move whose name exceeds FileNameMax.
func FutureName(tp moldau.TopicPartition, unique ident.UUID) string {
	return fmt.Sprintf("%v.%x%s", tp, unique[:], futureSuffix)
}

// FutureLogs lists the unfinished future logs of previous runs.
func (d *Directory) FutureLogs() ([]PartitionDir, error) {
	entries, err := d.fsys.ReadDir(d.path)
	if err != nil {
		return nil, fmt.Errorf("list log directory %s: %w", d.path, err)
	}
	var list []PartitionDir
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), futureSuffix)
		dot := strings.LastIndexByte(name, '.')
		endsWithUUID := dot >= 0 && len(name)-dot-1 == hex.EncodedLen(len(ident.UUID{}))
		if !ok || !e.IsDir() || !endsWithUUID {
			continue
		}
		tp, err := ident.ParseTopicPartition(name[:dot])
		if err != nil {
			continue
		}
		f := PartitionDir{Partition: tp, Dir: filepath.Join(d.path, e.Name())}
		f.TopicID, f.Err = commitlog.ReadTopicID(d.fsys, f.Dir)
		list = append(list, f)
	}
	return list, nil
}
