package commitlog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/kit/env"
)

// LogStartCheckpointName is the file in a log directory that holds the log start offsets. Errors
// that concern the log start offset refer to it.
const LogStartCheckpointName = "log-start-offset-checkpoint"

// checkpointBytesMax is the maximum size of a checkpoint file.
const checkpointBytesMax = 256 << 20

// Kafka's checkpoint files are text: a version line, a line with the row count, and one line of
// space-separated fields per row.
const checkpointVersion = "0"

// WriteCheckpoint atomically replaces the checkpoint file name in dir. row appends row i to dst.
func WriteCheckpoint(fsys env.FS, dir, name string, rows int, row func(dst []byte, i int) []byte) error {
	if err := env.WriteFile(fsys, dir, name, encodeCheckpoint(rows, row)); err != nil {
		return fmt.Errorf("write checkpoint: %w", err)
	}
	return nil
}

func encodeCheckpoint(rows int, row func(dst []byte, i int) []byte) []byte {
	b := append([]byte(checkpointVersion), '\n')
	b = strconv.AppendInt(b, int64(rows), 10)
	b = append(b, '\n')
	for i := range rows {
		b = append(row(b, i), '\n')
	}
	return b
}

// ReadCheckpoint calls row with the fields of each row of the file name in dir. A missing file
// yields fs.ErrNotExist. A malformed file yields an error that names the file.
func ReadCheckpoint(fsys env.FS, dir, name string, fields int, row func(fields []string) error) error {
	path := filepath.Join(dir, name)
	b, err := env.ReadFile(fsys, path, checkpointBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil {
		err = parseCheckpoint(b, fields, row)
	}
	if err != nil {
		return fmt.Errorf("read checkpoint %s: %w", path, err)
	}
	return nil
}

func parseCheckpoint(b []byte, fields int, row func(fields []string) error) error {
	line, rest, terminated := bytes.Cut(b, []byte{'\n'})
	if string(line) != checkpointVersion || !terminated {
		return fmt.Errorf("the version is %.20q, want %q", line, checkpointVersion)
	}
	line, rest, terminated = bytes.Cut(rest, []byte{'\n'})
	count, err := strconv.ParseUint(string(line), 10, 31) // fits an int32
	if err != nil || !terminated {
		return fmt.Errorf("invalid row count %.20q", line)
	}
	for i := range count {
		line, rest, terminated = bytes.Cut(rest, []byte{'\n'})
		if !terminated {
			return fmt.Errorf("expected %d rows, found %d", count, i)
		}
		f := strings.Split(string(line), " ")
		if len(f) != fields {
			return fmt.Errorf("row %d has %d fields, want %d", i+1, len(f), fields)
		}
		if err := row(f); err != nil {
			return fmt.Errorf("row %d: %w", i+1, err)
		}
	}
	if len(rest) > 0 {
		return fmt.Errorf("%d trailing bytes after %d rows", len(rest), count)
	}
	return nil
}
