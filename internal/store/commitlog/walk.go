package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
)

// ErrInvalidBatch is what Walk meets where no whole batch with a valid CRC stands.
var ErrInvalidBatch = errors.New("no whole batch")

// Walk calls fn with each batch of f, a file of batches, from byte pos to byte end, and returns where it stopped: at end, at
// the first byte that is not part of a whole batch with a valid CRC (the error wraps ErrInvalidBatch), or at the batch for which fn
// returned an error. The batch is valid until fn returns.
func Walk(f io.ReaderAt, pos, end int64, fn func(pos int64, b record.Batch) error) (int64, error) {
	var sc scanner
	sc.reset(f, pos, end)
	sc.needRecords = true
	for {
		h, err := sc.header()
		if errors.Is(err, io.EOF) && sc.pos == end {
			return end, nil
		}
		var b record.Batch
		if err == nil {
			b, err = sc.readBatch(h)
		}
		if err == nil && !b.CRCValid() {
			err = invalidBatchError{fmt.Sprintf("the CRC of the batch at offset %d is wrong", b.BaseOffset())}
		}
		if reason := (invalidBatchError{}); errors.As(err, &reason) {
			return sc.pos, fmt.Errorf("byte %d: %w: %s", sc.pos, ErrInvalidBatch, reason.reason)
		}
		if err == nil {
			err = fn(sc.pos, b)
		}
		if err != nil {
			return sc.pos, err
		}
		sc.skip(b.Size())
	}
}

// LogFile is a file in a partition's directory that belongs to the log.
type LogFile struct {
	Name string
	Base moldau.Offset
	Ext  string // .log, .index, .timeindex, .txnindex, .snapshot
	Info fs.FileInfo
}

// The extensions of what a log cannot be built anew from anything else.
const (
	SegmentExt  = logExt
	SnapshotExt = snapshotExt
)

// EpochsName, TopicIDName and CorruptionMarkerName are the files of a partition's directory beside those of its segments.
const (
	EpochsName           = epochsName
	TopicIDName          = metadataName
	CorruptionMarkerName = corruptionMarkerName
)

// ReadCorruptionMarker tells where a start has found the log in dir damaged, without what to do about it; "" where none has.
func ReadCorruptionMarker(fsys env.FS, dir string) (string, error) {
	b, err := env.ReadFile(fsys, filepath.Join(dir, corruptionMarkerName), 1<<16)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	where, _, _ := strings.Cut(strings.TrimSpace(string(b)), "; ")
	return cmp.Or(where, ErrCorrupt.Error()), nil
}

// LogFiles lists the files of segments in a partition's directory, by offset and then by extension. Files that are on
// their way out or not yet in place are not listed, nor is one that goes while the directory is read.
func LogFiles(fsys env.FS, dir string) ([]LogFile, error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var list []LogFile
	for _, e := range entries {
		base, ext, ok := parseName(e.Name())
		if !ok || e.IsDir() {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		list = append(list, LogFile{e.Name(), base, ext, info})
	}
	slices.SortStableFunc(list, func(a, b LogFile) int { return int(min(max(a.Base-b.Base, -1), 1)) })
	return list, nil
}

// HasSwapFile reports whether a compacted segment is on its way to its place in a partition's directory: until it has its name, LogFiles
// lists neither it nor all of those that it replaces.
func HasSwapFile(fsys env.FS, dir string) (bool, error) {
	entries, err := fsys.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), logExt+swapExt) }), err
}
