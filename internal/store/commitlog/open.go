package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/filecache"
)

const (
	metadataName = "partition.metadata"
	repairedName = "moldau.repaired"
	// untrimmedName is an empty file that exists from the first roll until the segment at offset 0
	// is deleted. A young log has no checkpointed log start offset, so recovery could otherwise not
	// tell a lost first segment from a deleted one.
	untrimmedName = "moldau.untrimmed"
)

// MarkRepaired durably records in the partition directory dir that a repair discards records.
func MarkRepaired(fsys env.FS, dir string) error { return env.WriteFile(fsys, dir, repairedName, nil) }

// Repaired reports whether MarkRepaired was called before the log was opened. The log may then lack
// records that other replicas have at the same offsets.
func (l *Log) Repaired() bool { return l.repaired }

// markUntrimmed creates the file untrimmedName. The next flush makes it durable.
func (l *Log) markUntrimmed() error {
	f, err := l.fsys.Create(filepath.Join(l.dir, untrimmedName))
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// unmarkUntrimmed durably removes the file untrimmedName, if it exists.
func (l *Log) unmarkUntrimmed() error {
	err := l.fsys.Remove(filepath.Join(l.dir, untrimmedName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.fsys.SyncDir(l.dir)
}

// Open opens the log in o.Dir, or creates an empty one, and recovers it if necessary (L-42).
//
// After a clean shutdown the files are trusted. Otherwise Open validates the CRC, offsets and epoch
// of every batch from the recovery point onward, and rebuilds the indexes and the producer state.
// At the first invalid batch it truncates the log if the batch can be a torn write, and otherwise
// opens the log read-only (see ShutdownKind and Corruption). Log.Recovery describes the repairs so
// that the caller can log them.
//
// Open fails if the directory belongs to another topic or cannot be read, and with ErrIncomplete or
// ErrCorrupt if no records can be served. It truncates nothing in these cases. After ErrNoSpace the
// caller may retry, but with Clean unset, because recovery has partly run.
func Open(o Options) (*Log, error) {
	l := newLog(o)
	if err := l.open(o); err != nil {
		l.leaveProducerLimit()
		return nil, fmt.Errorf("open log %v in %s: %w", o.Partition, o.Dir, WrapTransient(err))
	}
	return l, nil
}

func newLog(o Options) *Log {
	if o.Files == nil {
		o.Files = filecache.New(0 /* no limit */)
	}
	if o.Pools == nil {
		o.Pools = new(Pools)
	}
	l := &Log{fsys: o.Files.Wrap(o.FS), pools: o.Pools, now: o.Now, dir: o.Dir, partition: o.Partition}
	for _, base := range o.Linked { // files with a second hard link, which must not shrink
		l.markLinked(base)
	}
	l.replayExpires = o.ReplayExpiresProducers
	l.Reconfigure(o.Config)
	l.epochs.Store(&noEpochs)
	return l
}

// sharePath makes l.dir a substring of the active segment's path, which saves memory per partition.
func (l *Log) sharePath() {
	// The segment's path has been cleaned, so it need not begin with l.dir.
	if path := l.view.Load().active().path; strings.HasPrefix(path, l.dir) {
		l.dir = path[:len(l.dir)]
	}
}

func (l *Log) open(o Options) error {
	if err := l.ensureDir(); err != nil {
		return err
	}
	if err := l.checkTopicID(o.TopicID); err != nil {
		return err
	}
	l.firstDirty.Store(int64(o.FirstDirty))
	files, err := l.cleanUpAndList()
	if err != nil {
		return err
	}
	l.repaired = files.names[repairedName]
	l.hasTxnSizes = files.names[txnSizesName] // the saved sizes of the transaction indexes
	// The recoverer validates the segments, rebuilds the derived state and publishes the log.
	r := recoverer{
		log:             l,
		clean:           o.Clean,
		requireComplete: o.RequireComplete,
		recoveryPoint:   o.RecoveryPoint,
		logStart:        o.LogStart,
		startKnown:      o.LogStartKnown,
		shutdownKind:    o.ShutdownKind,
		durableAt:       o.DurableAt,
		progress:        o.Progress,
		epoch:           ident.NoEpoch,
		hasResumeFile:   files.names[resumeName], // saved scan state that shortens recovery
	}
	if files.names[untrimmedName] {
		r.startKnown = true // no segment has been deleted
	}
	r.markedCorrupt = files.names[corruptionMarkerName]
	if r.markedCorrupt {
		// The earlier recovery synced the corrupt segments, so no power loss can have torn them.
		r.shutdownKind = ShutdownKilled // the kind in which the page cache survives
	}
	if err = r.openSegments(files); err == nil {
		err = r.run()
	}
	if err == nil && files.names[untrimmedName] && r.segs[0].base > 0 {
		err = l.unmarkUntrimmed() // the log start checkpoint has explained the missing segment
	}
	if err != nil {
		for _, s := range r.segs {
			s.drop()
		}
		return err
	}
	l.sharePath()
	l.loadTombstones(files.names[tombstonesName], o.FirstDirty)
	l.txnSizesStale.Store(!o.Clean) // if set, the next flush saves the sizes again
	if report := r.report; report.Scanned > 0 || report.Reason != "" || len(report.Notes) > 0 {
		l.recovery = &report // a copy, so that the recoverer and its buffers can be freed
	}
	return nil
}

// ensureDir creates the partition directory if it is missing and syncs its parent. Otherwise a
// crash could lose the directory, and the partition would appear empty.
func (l *Log) ensureDir() error {
	_, err := l.fsys.Stat(l.dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := l.fsys.MkdirAll(l.dir); err != nil {
		return err
	}
	return l.fsys.SyncDir(filepath.Dir(l.dir))
}

// checkTopicID compares id and the log's partition with partition.metadata, or writes that file if it
// is missing.
func (l *Log) checkTopicID(id ident.TopicID) error {
	if id.IsZero() {
		return nil
	}
	path := filepath.Join(l.dir, metadataName)
	text, err := env.ReadFile(l.fsys, path, metadataBytesMax)
	// Apache Kafka reads only the first two lines, and its files have no third.
	const partitionKey = "\npartition: "
	partition := strconv.Itoa(int(l.partition.Partition))
	if errors.Is(err, fs.ErrNotExist) {
		return env.WriteFile(l.fsys, l.dir, metadataName, append(encodeTopicID(id), partitionKey+partition...))
	}
	if err != nil {
		return err
	}
	found, err := parseTopicID(string(text))
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if found != id {
		return fmt.Errorf("the directory belongs to topic id %v, not %v: the topic was deleted and recreated, or the "+
			"directory comes from another cluster; move it away", found, id)
	}
	_, owner, hasOwner := strings.Cut(strings.TrimSpace(string(text)), partitionKey)
	if hasOwner && owner != partition {
		return fmt.Errorf("the directory holds the records of partition %s, not %s: give it its former name",
			owner, partition)
	}
	return nil
}

// metadataBytesMax limits the size of partition.metadata.
const metadataBytesMax = 4096

func encodeTopicID(id ident.TopicID) []byte { return fmt.Appendf(nil, "version: 0\ntopic_id: %v", id) }

// WriteTopicID writes partition.metadata in the partition directory dir.
func WriteTopicID(fsys env.FS, dir string, id ident.TopicID) error {
	return env.WriteFile(fsys, dir, metadataName, encodeTopicID(id))
}

// ReadTopicID reads partition.metadata in dir. A missing file yields fs.ErrNotExist.
func ReadTopicID(fsys env.FS, dir string) (ident.TopicID, error) {
	path := filepath.Join(dir, metadataName)
	b, err := env.ReadFile(fsys, path, metadataBytesMax)
	if err != nil {
		return ident.TopicID{}, err
	}
	id, err := parseTopicID(string(b))
	if err != nil {
		return id, fmt.Errorf("read %s: %w", path, err)
	}
	return id, nil
}

func parseTopicID(text string) (id ident.TopicID, err error) {
	version, found := "", false
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		value = strings.TrimSpace(value)
		switch key {
		case "version":
			version = value
		case "topic_id":
			if id, err = ident.ParseUUID(value); err != nil {
				return id, err
			}
			found = true
		}
	}
	if version != "0" || !found {
		return id, fmt.Errorf("invalid partition metadata: version %q, has topic id: %v; want version 0 and a topic id",
			version, found)
	}
	return id, nil
}

// dirListing lists the files of a partition directory.
type dirListing struct {
	names map[string]bool
	bases []moldau.Offset // of .log files, ascending
}

// cleanUpAndList finishes the work that the previous run left incomplete and lists the remaining
// files. It removes deleted, temporary and orphaned index files, and completes committed
// compactions. It ignores unknown files.
func (l *Log) cleanUpAndList() (dirListing, error) {
	f := dirListing{names: make(map[string]bool)}
	entries, err := l.fsys.ReadDir(l.dir)
	if err != nil {
		return f, err
	}
	for _, e := range entries {
		if !e.IsDir() {
			f.names[e.Name()] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.names)) {
		if IsObsoleteFile(name) {
			if err := l.removeFile(f, name); err != nil {
				return f, err
			}
		}
	}
	if err := l.finishSwaps(f); err != nil {
		return f, err
	}
	for _, name := range slices.Sorted(maps.Keys(f.names)) {
		base, ext, ok := parseName(name)
		if !ok {
			continue
		}
		switch ext {
		case logExt:
			f.bases = append(f.bases, base)
		case snapshotExt:
			l.snapshots = append(l.snapshots, base)
		default: // an index
			if !f.names[logName(base)] {
				if err := l.removeFile(f, name); err != nil {
					return f, err
				}
			}
		}
	}
	return f, nil
}

// IsObsoleteFile reports whether a file of a closed log is a deleted or temporary one.
func IsObsoleteFile(name string) bool {
	return slices.Contains([]string{deletedExt, cleanedExt, tmpExt}, filepath.Ext(name))
}

func (l *Log) removeFile(f dirListing, name string) error {
	if err := l.fsys.Remove(filepath.Join(l.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	delete(f.names, name)
	l.dirDirty.Store(true) // the next flush syncs the directory
	return nil
}

// parseName splits the name of a segment or snapshot file into offset and extension.
func parseName(name string) (base moldau.Offset, ext string, ok bool) {
	ext = filepath.Ext(name)
	digits := strings.TrimSuffix(name, ext)
	switch ext {
	case logExt, indexExt, timeExt, txnExt, snapshotExt:
	default:
		return 0, "", false
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	const offsetDigits = 20 // offsets are padded with zeros
	if err != nil || n < 0 || len(digits) != offsetDigits {
		return 0, "", false
	}
	return moldau.Offset(n), ext, true
}

// finishSwaps completes the compactions that a crash interrupted. A .log.swap file is a complete,
// durable replacement for all segments whose base offset lies in its offset range. Other .swap
// files are indexes and are removed.
func (l *Log) finishSwaps(f dirListing) error {
	var sc scanner
	for _, name := range slices.Sorted(maps.Keys(f.names)) {
		target, isSwap := strings.CutSuffix(name, swapExt)
		base, ext, ok := parseName(target)
		if !isSwap || !ok {
			continue
		}
		if ext != logExt {
			if err := l.removeFile(f, name); err != nil { // recovery rebuilds the indexes
				return err
			}
			continue
		}
		end, err := l.swapEnd(&sc, name, base)
		if err != nil {
			return err
		}
		for _, old := range slices.Sorted(maps.Keys(f.names)) {
			oldBase, _, ok := parseName(old)
			isReplaced := ok && oldBase >= base && oldBase < end
			if isReplaced && !strings.HasSuffix(old, snapshotExt) {
				if err := l.removeFile(f, old); err != nil {
					return err
				}
			}
		}
		// Segments must never overlap, so make the removals durable before the rename.
		if err := l.fsys.SyncDir(l.dir); err != nil {
			return err
		}
		if err := l.fsys.Rename(filepath.Join(l.dir, name), filepath.Join(l.dir, target)); err != nil {
			return err
		}
		delete(f.names, name)
		f.names[target] = true
	}
	return nil
}

// swapEnd returns the offset after the last batch of the named swap file.
func (l *Log) swapEnd(sc *scanner, name string, base moldau.Offset) (moldau.Offset, error) {
	f, err := l.fsys.Open(filepath.Join(l.dir, name))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	end := base + 1
	for sc.reset(f, 0, size); sc.pos < size; {
		h, err := sc.header()
		if err != nil {
			return 0, fmt.Errorf("compacted segment %s is corrupt at byte %d: %w", name, sc.pos, err)
		}
		end = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	return end, nil
}
