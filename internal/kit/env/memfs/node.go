package memfs

import (
	"maps"
	"slices"
	"time"
)

// node is a file or directory. It holds the visible state, the durable state and the unsynced
// changes between them.
type node struct {
	dir        bool
	children   map[string]*node // visible entries
	durable    map[string]*node // synced entries
	dirChanges []dirChange      // the unsynced changes, which turn durable into children
	data       []byte           // visible content
	synced     []byte           // durable content
	writes     []write          // the unsynced writes, which turn synced into data
	modified   time.Time
	linked     bool // the file may have several names
	opened     int  // how often the file is open
}

// dirChange is an atomic change to a directory. It maps names to their new nodes, or to nil for
// removal. A rename changes two names.
type dirChange map[string]*node

// write is a change to a file: it writes p at off or, if p is nil, sets the size to off.
type write struct {
	off int64
	p   []byte
}

func (w write) apply(data []byte) []byte {
	end := int(w.off) + len(w.p)
	if grow := end - len(data); grow > 0 {
		data = append(data, make([]byte, grow)...)
	}
	if w.p == nil {
		return data[:end]
	}
	copy(data[w.off:], w.p)
	return data
}

// prefix returns the write limited to its first n bytes.
func (w write) prefix(n int) write { return write{w.off, w.p[:n:n]} }

func newDir() *node {
	return &node{dir: true, children: map[string]*node{}, durable: map[string]*node{}}
}

func (n *node) changeEntries(c dirChange) {
	c.apply(n.children)
	n.dirChanges = append(n.dirChanges, c)
}

func (c dirChange) apply(names map[string]*node) {
	for name, child := range c {
		if child == nil {
			delete(names, name)
		} else {
			names[name] = child
		}
	}
}

func (n *node) write(w write) {
	if w.p != nil {
		w.p = slices.Clone(w.p)
	}
	n.data = w.apply(n.data)
	n.writes = append(n.writes, w)
}

// removeChildren recursively removes the entries of directory n, one change per entry.
func (n *node) removeChildren() {
	for _, name := range slices.Sorted(maps.Keys(n.children)) {
		n.children[name].removeChildren()
		n.changeEntries(dirChange{name: nil})
	}
}

// sync makes the visible content or entries of n durable.
func (n *node) sync() {
	for _, w := range n.writes {
		n.synced = w.apply(n.synced)
	}
	n.writes = nil
	n.durable, n.dirChanges = maps.Clone(n.children), nil
}

// syncAll syncs n and its descendants.
func (n *node) syncAll() {
	n.sync()
	for _, child := range n.children {
		child.syncAll()
	}
}

// hasOpenFiles reports whether a file below n is open. A file with hard links does not count, because
// only the name by which it was opened would.
func (n *node) hasOpenFiles() bool {
	for _, child := range n.children {
		if (child.opened > 0 && !child.linked) || child.hasOpenFiles() {
			return true
		}
	}
	return false
}
