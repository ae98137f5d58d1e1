package streams

import (
	"cmp"
	"slices"
	"sort"

	"github.com/moldau/moldau"
)

// spanList holds the cached spans of one key, ordered by start. A span is a time interval with a
// value: a session, a sliding window, a buffered join record or a version of a row.
//
// A hot key can have very many spans. They expire at the front, and a lagging input inserts near
// the front too, so the list keeps free space at both ends. An insertion moves the shorter side.
type spanList[K, V any] struct {
	list []*span[K, V] // the spans; a slice of buf whose capacity reaches the end of buf
	buf  []*span[K, V]
	// nested is set once a span lies within another, so that the ends are not in order. That
	// happens in a SessionStore, to which a user's processor can write sessions with any
	// bounds, and after a partial commit of an earlier build.
	nested bool
}

// search returns the index of the first span that starts at or after start.
func (l *spanList[K, V]) search(start moldau.Timestamp) int {
	i, _ := slices.BinarySearchFunc(l.list, start, func(sp *span[K, V], start moldau.Timestamp) int {
		return cmp.Compare(sp.start, start)
	})
	return i
}

// searchEnd returns the index of the first span that ends at or after end.
func (l *spanList[K, V]) searchEnd(end moldau.Timestamp) int {
	if !l.nested {
		return sort.Search(len(l.list), func(i int) bool { return l.list[i].end >= end })
	}
	i := 0
	for i < len(l.list) && l.list[i].end < end {
		i++
	}
	return i
}

// insert adds sp after the spans that start at the same time or earlier.
func (l *spanList[K, V]) insert(sp *span[K, V]) {
	i, n := l.search(sp.start+1), len(l.list)
	isInsidePrevious := i > 0 && l.list[i-1].end > sp.end
	containsNext := i < n && l.list[i].end < sp.end
	l.nested = l.nested || isInsidePrevious || containsNext
	front := i < n/2
	frontIsFull := cap(l.list) == cap(l.buf)
	backIsFull := cap(l.list) == n
	if (front && frontIsFull) || (!front && backIsFull) {
		l.center()
	}
	if front {
		first := cap(l.buf) - cap(l.list) - 1
		l.list = l.buf[first : first+n+1]
		copy(l.list, l.list[1:i+1])
	} else {
		l.list = l.list[:n+1]
		copy(l.list[i+1:], l.list[i:])
	}
	l.list[i] = sp
}

// center moves the spans to the middle of a buffer that is more than twice their number. It
// replaces a buffer that is too small for that, or that is mostly empty.
func (l *spanList[K, V]) center() {
	n := len(l.list)
	wanted := 2*n + 2
	isTooSmall := len(l.buf) <= 2*n
	isMostlyEmpty := len(l.buf) > 4*wanted // a buffer is reused up to this size, so shrinking is rare
	if isTooSmall || isMostlyEmpty {
		l.buf = make([]*span[K, V], wanted)
	}
	first := (len(l.buf) - n) / 2
	if n < 2 {
		first = 0 // such a list never grows at the front
	}
	copy(l.buf[first:], l.list)
	clear(l.buf[:first])
	clear(l.buf[first+n:])
	l.list = l.buf[first : first+n]
}

// remove deletes the spans with indexes in [from, end). It moves the shorter side.
func (l *spanList[K, V]) remove(from, end int) {
	if from >= len(l.list)-end {
		l.list = slices.Delete(l.list, from, end)
		return
	}
	copy(l.list[end-from:], l.list[:from])
	clear(l.list[:end-from])
	l.list = l.list[end-from:]
}
