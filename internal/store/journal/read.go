package journal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Entry holds batches that may be missing from a log's segment.
type Entry struct {
	ID LogID
	commitlog.Extent
}

// Contents is what the journal of an earlier run holds.
type Contents struct {
	Logs []Entry // one for each log
	// Damage says why records that were acknowledged may be missing from Logs, or is nil. A commit that a crash
	// has torn is no damage. It is the last one, and so cannot be told from damage to that.
	Damage error
	// IsUnmarked means that the mark of an open journal was never set, or has been cleared. Logs must not be replayed
	// then, because any release may have run since.
	IsUnmarked bool
}

const stateBytesMax = 64 << 20

// Read returns what the last run has left in the journal of the log directory dir, which is nothing after a
// clean shutdown. A damaged or missing file is no error, but a Damage.
//
// isMarked is the caller's record that the journal is open. It is set after Open and before the first commit, and
// cleared before Discard. Format version 3 had neither that mark nor a stamp.
func Read(fsys env.FS, dir string, isMarked bool) (Contents, error) {
	statePath := filepath.Join(dir, StateName)
	encoded, err := env.ReadFile(fsys, statePath, stateBytesMax)
	if errors.Is(err, fs.ErrNotExist) && !isMarked {
		return Contents{}, nil
	}
	if err != nil {
		return damageOrError(err)
	}
	s, err := decodeState(encoded)
	if err != nil {
		return damageOrError(fmt.Errorf("read %s: %w", statePath, err))
	}
	ring, err := fsys.OpenRead(filepath.Join(dir, RingName))
	if err != nil {
		return damageOrError(err)
	}
	defer ring.Close()
	r := reader{ring: ring, state: s, last: make(map[LogID]Entry)}
	isStamped := r.isStamped()
	if isMarked && !isStamped {
		r.noteDamage(fmt.Errorf("%s is short, blank or from another run", ring.Name()))
	}
	r.readCommits(r.findCommits(func(h commitHeader) bool { return h.key == s.key && h.sequence >= s.start }))
	c := Contents{Damage: r.damage, IsUnmarked: isStamped && !isMarked}
	for _, id := range slices.SortedFunc(maps.Keys(r.last), compareLogIDs) {
		c.Logs = append(c.Logs, r.last[id])
	}
	return c, nil
}

// damageOrError fails only for a cause that can be removed without losing the journal's records.
func damageOrError(err error) (Contents, error) {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) || env.TooManyFiles(err) {
		return Contents{}, err
	}
	return Contents{Damage: err}, nil
}

// Discard durably drops the entries of the journal in dir. Their logs must have been restored or flushed, and
// no Journal may be open there.
func Discard(fsys env.FS, dir string) error {
	err := fsys.Remove(filepath.Join(dir, StateName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

type reader struct {
	ring  env.File
	state state
	buf   []byte

	last   map[LogID]Entry // the latest entries of each log that continue each other, as one
	damage error           // the first one
}

// commitLocation is where the header of a commit has been found.
type commitLocation struct {
	sequence         uint64
	position, length int64
}

func (r *reader) isStamped() bool {
	size, err := r.ring.Size()
	return err == nil && size >= ringBytesMin &&
		bytes.Equal(r.read(stampPosition(size), stampBytes), encodeStamp(r.state.key))
}

// findCommits returns the commits that count, in their order. It looks at every block, so that a
// damaged commit is not taken for the end.
func (r *reader) findCommits(counts func(commitHeader) bool) (found []commitLocation) {
	size, err := r.ring.Size()
	r.noteDamage(err)
	if size < ringBytesMin {
		r.noteDamage(fmt.Errorf("%s has only %d bytes", r.ring.Name(), size))
	}
	for at := int64(0); at < size; at += CommitBytesMax {
		chunk := r.read(at, min(size-at, CommitBytesMax))
		for i := 0; i+commitHeaderLen <= len(chunk); i += blockBytes {
			h, length := parseCommitHeader(chunk[i:])
			isPlausible := length >= commitHeaderLen && length <= CommitBytesMax
			if isPlausible && counts(h) {
				found = append(found, commitLocation{sequence: h.sequence, position: at + int64(i), length: length})
			}
		}
	}
	slices.SortStableFunc(found, func(a, b commitLocation) int { return cmp.Compare(a.sequence, b.sequence) })
	return found
}

// read returns as many of the n bytes as it can get. They are valid until the next call.
func (r *reader) read(at, n int64) []byte {
	r.buf = slices.Grow(r.buf[:0], int(n))[:n]
	got, err := r.ring.ReadAt(r.buf, at)
	if !errors.Is(err, io.EOF) {
		r.noteDamage(err)
	}
	return r.buf[:got]
}

func (r *reader) noteDamage(err error) { r.damage = cmp.Or(r.damage, err) }

func (r *reader) readCommits(commits []commitLocation) {
	next := r.state.start
	for _, c := range commits {
		commit := r.read(c.position, c.length)
		if int64(len(commit)) < c.length || !hasValidCRC(commit) {
			continue
		}
		if c.sequence > next { // a commit begins only after its predecessor is durable
			r.noteDamage(fmt.Errorf("%s lacks the commit before the one at byte %d", r.ring.Name(), c.position))
			return
		}
		next = c.sequence + 1
		for e, rest, ok := splitEntry(commit[commitHeaderLen:]); ok; e, rest, ok = splitEntry(rest) {
			if c.sequence >= r.state.forgotten[e.ID] {
				r.addEntry(e)
			}
		}
	}
}

// addEntry drops the log's earlier entries unless e continues them. The batches in between became durable
// through a flush, which covered those entries too.
func (r *reader) addEntry(e Entry) {
	last, ok := r.last[e.ID]
	if ok && last.Segment == e.Segment && last.Position+int64(len(last.Batches)) == e.Position {
		last.Batches = append(last.Batches, e.Batches...)
	} else {
		last = e
		last.Batches = slices.Clone(e.Batches)
	}
	r.last[e.ID] = last
}

// Salvage calls fn with each entry that the ring at path seems to have, in the order of their commits. It checks
// nothing, so fn must check the batches, which are valid during the call. They include some that the logs have.
func Salvage(fsys env.FS, path string, fn func(Entry) error) error {
	ring, err := fsys.OpenRead(path)
	if err != nil {
		return err
	}
	defer ring.Close()
	r := reader{ring: ring}
	for _, c := range r.findCommits(func(commitHeader) bool { return true }) {
		commit := r.read(c.position, c.length)
		entries := commit[min(commitHeaderLen, len(commit)):]
		for e, rest, ok := splitEntry(entries); ok; e, rest, ok = splitEntry(rest) {
			if err := fn(e); err != nil {
				return err
			}
		}
	}
	return nil
}
