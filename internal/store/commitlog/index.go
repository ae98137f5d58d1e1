package commitlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/filecache"
)

// Lengths of index entries on disk, in bytes.
const (
	offsetEntryLen = 8
	timeEntryLen   = 12
)

// offsetEntry records that the batch with last offset base+rel starts at byte pos. Followers in
// older Apache Kafka versions may record the offset of a later batch from the same fetch. Such an
// entry makes a lookup start too early, never too late, so it is harmless.
type offsetEntry struct{ rel, pos int32 }

// timeEntry records that ts is the maximum timestamp up to and including the batch with last offset
// base+rel, and that it occurs in that batch.
type timeEntry struct {
	ts  moldau.Timestamp
	rel int32
}

func (offsetEntry) size() int { return offsetEntryLen }
func (timeEntry) size() int   { return timeEntryLen }

func (offsetEntry) ext() string { return indexExt }
func (timeEntry) ext() string   { return timeExt }

func (e offsetEntry) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.rel))
	return binary.BigEndian.AppendUint32(dst, uint32(e.pos))
}

func (e timeEntry) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.ts))
	return binary.BigEndian.AppendUint32(dst, uint32(e.rel))
}

func (offsetEntry) parse(b []byte) offsetEntry {
	return offsetEntry{int32(binary.BigEndian.Uint32(b)), int32(binary.BigEndian.Uint32(b[4:]))}
}

func (timeEntry) parse(b []byte) timeEntry {
	return timeEntry{moldau.Timestamp(binary.BigEndian.Uint64(b)), int32(binary.BigEndian.Uint32(b[8:]))}
}

// entry is a fixed-size index entry.
type entry[E any] interface {
	size() int
	ext() string // extension of the index file
	append(dst []byte) []byte
	parse(b []byte) E
}

// entryBlockLen is the number of entries that an entryList allocates at once. The first block
// starts smaller and grows, because most logs have few entries.
const entryBlockLen = 128

// entryList is an append-only in-memory list of index entries. It supports one writer and
// concurrent lock-free readers.
type entryList[E any] struct {
	blocks atomic.Pointer[[][]E]
	n      atomic.Int64
}

func (l *entryList[E]) len() int { return int(l.n.Load()) }

// at returns entry i, which must be below a value that len returned.
func (l *entryList[E]) at(i int) E { return (*l.blocks.Load())[i/entryBlockLen][i%entryBlockLen] }

func (l *entryList[E]) add(e E) {
	n := int(l.n.Load())
	var blocks [][]E
	if p := l.blocks.Load(); p != nil {
		blocks = *p
	}
	switch {
	case n == 0:
		blocks = [][]E{make([]E, 1)}
		l.blocks.Store(&blocks)
	case n < entryBlockLen && n == len(blocks[0]):
		first := make([]E, 2*n)
		copy(first, blocks[0])
		blocks = [][]E{first} // the old block stays valid for concurrent readers
		l.blocks.Store(&blocks)
	case n%entryBlockLen == 0:
		blocks = append(blocks, make([]E, entryBlockLen))
		l.blocks.Store(&blocks)
	}
	blocks[n/entryBlockLen][n%entryBlockLen] = e
	l.n.Store(int64(n + 1))
}

// index is a segment's offset or time index. It is in memory while the segment is active and in a
// file once the segment is sealed; a nil mem means sealed. Readers may use it while the writer
// appends to it or seals it.
type index[E entry[E]] struct {
	seg  *segment
	mem  atomic.Pointer[entryList[E]]
	file atomic.Pointer[indexFile]
}

func (ix *index[E]) name() string {
	var e E
	return ix.seg.path + e.ext()
}

// indexFile is an immutable index file.
type indexFile struct {
	*filecache.File // opened on demand; Pin keeps it open, and Drop gives it up
	size            int64
}

// open returns the file of a sealed index and caches it with its size. A missing file is an error.
func (ix *index[E]) open(fsys *filecache.FS) (*indexFile, error) {
	if f := ix.file.Load(); f != nil {
		return f, nil
	}
	file := fsys.File(ix.name())
	size, err := file.Size()
	f := &indexFile{file, size}
	if err == nil && ix.file.CompareAndSwap(nil, f) {
		return f, nil
	}
	file.Drop() // the file is missing, or another reader won the race
	return ix.file.Load(), err
}

// keepOpen keeps the file of a sealed index open until close.
func (ix *index[E]) keepOpen(fsys *filecache.FS) error {
	f, err := ix.open(fsys)
	if err == nil {
		err = f.Pin()
	}
	return err
}

func (ix *index[E]) close() {
	if f := ix.file.Swap(nil); f != nil {
		f.Drop()
	}
}

// search returns the last entry that satisfies atMost, which must hold for a prefix of the index.
// guess estimates the entry's position as a fraction of the index, to save reads of a sealed index.
// scratch must hold at least indexPage bytes.
func (ix *index[E]) search(
	fsys *filecache.FS, scratch []byte, guess float64, atMost func(E) bool,
) (e E, ok bool, err error) {
	if mem := ix.mem.Load(); mem != nil {
		lo, hi := 0, mem.len()
		for lo < hi {
			if mid := int(uint(lo+hi) >> 1); atMost(mem.at(mid)) {
				lo = mid + 1
			} else {
				hi = mid
			}
		}
		if lo == 0 {
			return e, false, nil
		}
		return mem.at(lo - 1), true, nil
	}
	f, err := ix.open(fsys)
	if err != nil {
		return e, false, err
	}
	return searchFile[E](f, scratch, guess, atMost)
}

// indexPage is the number of bytes that a search reads at once. It is a multiple of both entry
// lengths.
const indexPage = 3072

// searchFile implements search for an index file. It searches page by page, starting at the guessed
// page.
func searchFile[E entry[E]](
	f *indexFile, scratch []byte, guess float64, atMost func(E) bool,
) (e E, ok bool, err error) {
	width := e.size()
	lo, hi := 0, int((f.size+indexPage-1)/indexPage) // pages that may hold the entry
	mid := min(max(int(guess*float64(hi)), 0), hi-1)
	// A wrong guess is usually close, so the number of pages skipped grows as 0, 1, 5, 21 and so
	// on.
	for step := 0; lo < hi; step = step*4 + 1 {
		page, err := readUpTo(f, scratch[:indexPage], int64(mid)*indexPage)
		if err != nil {
			return e, false, fmt.Errorf("read index %s: %w", f.Name(), err)
		}
		n := len(page) / width
		i := 0 // becomes the number of entries in the page that satisfy atMost
		for j := n; i < j; {
			if m := (i + j) / 2; atMost(e.parse(page[m*width:])) {
				i = m + 1
			} else {
				j = m
			}
		}
		if i == 0 { // the entry is in an earlier page
			hi = mid
			mid = max(hi-1-step, lo)
			continue
		}
		e, ok = e.parse(page[(i-1)*width:]), true
		if i < n {
			return e, ok, nil
		}
		lo = mid + 1 // a later page may have a later match
		mid = min(lo+step, hi-1)
	}
	return e, ok, nil
}

// readUpTo reads len(p) bytes at off, or fewer at the end of the file, and returns them.
func readUpTo(f io.ReaderAt, p []byte, off int64) ([]byte, error) {
	n, err := f.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return p[:n], nil
}

// last returns the final entry.
func (ix *index[E]) last(fsys *filecache.FS) (e E, ok bool, err error) {
	if mem := ix.mem.Load(); mem != nil {
		if n := mem.len(); n > 0 {
			return mem.at(n - 1), true, nil
		}
		return e, false, nil
	}
	f, err := ix.open(fsys)
	if err != nil {
		return e, false, err
	}
	return lastEntry[E](f, f.size)
}

// lastEntry reads the last complete entry of an index file of size bytes.
func lastEntry[E entry[E]](f env.File, size int64) (e E, ok bool, err error) {
	n := size / int64(e.size())
	if n == 0 {
		return e, false, nil
	}
	buf := make([]byte, e.size())
	b, err := readUpTo(f, buf, (n-1)*int64(e.size()))
	if err != nil || len(b) < e.size() {
		return e, false, fmt.Errorf("read index %s: %w", f.Name(), errors.Join(err, io.ErrUnexpectedEOF))
	}
	return e.parse(b), true, nil
}

// save writes the in-memory entries to a new index file without syncing it.
func (ix *index[E]) save(fsys *filecache.FS) error {
	if err := fsys.Remove(ix.name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f := fsys.File(ix.name())
	if err := f.Create(); err != nil {
		f.Drop()
		return err
	}
	b := ix.encode()
	if len(b) > 0 {
		if _, err := f.WriteAt(b, 0); err != nil {
			f.Drop()
			_ = fsys.Remove(ix.name()) // a partial index is useless and wastes disk space
			return err
		}
	}
	if old := ix.file.Swap(&indexFile{f, int64(len(b))}); old != nil {
		old.Drop()
	}
	return nil
}

// replace atomically and durably replaces the index file with the in-memory entries.
func (ix *index[E]) replace(fsys env.FS) error {
	return env.WriteFile(fsys, filepath.Dir(ix.name()), filepath.Base(ix.name()), ix.encode())
}

// encode returns the in-memory entries in the file format.
func (ix *index[E]) encode() []byte {
	mem := ix.mem.Load()
	n := mem.len()
	var e E
	b := make([]byte, 0, n*e.size())
	for i := range n {
		b = mem.at(i).append(b)
	}
	return b
}

// load reads the index file of the active segment, of at most limit bytes, into memory. It calls
// valid with each entry and its predecessor.
func (ix *index[E]) load(fsys env.FS, limit int64, valid func(before, e E, first bool) bool) (*entryList[E], error) {
	b, err := env.ReadFile(fsys, ix.name(), limit)
	if err != nil {
		return nil, err
	}
	var e, before E
	if len(b)%e.size() != 0 {
		return nil, fmt.Errorf("index %s has %d bytes, not a multiple of %d", ix.name(), len(b), e.size())
	}
	entries := new(entryList[E])
	for i := 0; i < len(b); i += e.size() {
		e = e.parse(b[i:])
		if !valid(before, e, i == 0) {
			return nil, fmt.Errorf("index %s has invalid entry %d", ix.name(), i/e.size())
		}
		entries.add(e)
		before = e
	}
	return entries, nil
}
