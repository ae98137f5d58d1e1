package state

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// The nodes of the B+ tree are immutable. An internal node has children, and keys with the lower
// bound of each. A leaf has no children. Its rows are concatenated in one slice, and offsets has
// the start of each. A nil node is an empty leaf.

// merge applies sorted point changes to a copy of n. It returns zero or more nodes of n's height
// that replace n.
func (n *node) merge(changes []Change, w *leafWriter) []*node {
	if n == nil || n.children == nil {
		return n.mergeRows(changes, w)
	}
	var all siblings
	for i, child := range n.children {
		end := len(changes)
		if i+1 < len(n.keys) {
			end, _ = slices.BinarySearchFunc(changes, n.keys[i+1], func(c Change, key []byte) int {
				return bytes.Compare(c.Key, key)
			})
		}
		// end counts the changes that belong to this child.
		if end == 0 {
			all.add(child, n.keys[i])
			continue
		}
		all.addAll(child.merge(changes[:end], w))
		changes = changes[end:]
	}
	return all.parents()
}

// mergeRows is merge for a leaf. It copies the rows between the changed keys.
func (n *node) mergeRows(changes []Change, w *leafWriter) []*node {
	i := 0 // the first row that is neither copied nor replaced
	for _, c := range changes {
		at, found := n.search(c.Key)
		w.copy(n, i, at)
		i = at
		if found {
			i++
		}
		if c.Op == Set {
			w.add(c.Key, c.Value)
		}
	}
	w.copy(n, i, n.len())
	return w.leaves()
}

// deleteRange returns the nodes that replace n after deleting the keys in [low, high).
func (n *node) deleteRange(low, high []byte, w *leafWriter) []*node {
	switch {
	case n == nil:
		return nil
	case n.children == nil:
		w.copy(n, 0, n.countBelow(low))
		w.copy(n, n.countBelow(high), n.len())
		return w.leaves()
	}
	var all siblings
	for i, child := range n.children {
		hasUpperBound := i+1 < len(n.keys)
		switch {
		case hasUpperBound && bytes.Compare(n.keys[i+1], low) <= 0, bytes.Compare(n.keys[i], high) >= 0:
			// the child lies entirely outside the range
			all.add(child, n.keys[i])
		case hasUpperBound && bytes.Compare(low, n.keys[i]) <= 0 && bytes.Compare(n.keys[i+1], high) <= 0:
			// the child lies entirely within the range
		default:
			all.addAll(child.deleteRange(low, high, w))
		}
	}
	return all.parents()
}

// buildRoot adds parents above nodes of equal height until one root remains, and collapses roots
// with a single child.
func buildRoot(top []*node) *node {
	for len(top) > 1 {
		var all siblings
		all.addAll(top)
		top = all.parents()
	}
	if len(top) == 0 {
		return nil
	}
	root := top[0]
	for len(root.children) == 1 {
		root = root.children[0]
	}
	return root
}

// siblings collects nodes of equal height to build their parents.
type siblings struct {
	nodes []*node
	keys  [][]byte
}

func (s *siblings) addAll(nodes []*node) {
	for _, n := range nodes {
		s.add(n, n.firstKey())
	}
}

// add appends a node. It merges the node with its predecessor if both are small, so that deletions
// do not leave many nearly empty nodes.
func (s *siblings) add(n *node, key []byte) {
	if last := len(s.nodes) - 1; last >= 0 {
		if before := s.nodes[last]; before.fillRatio()+n.fillRatio() <= 0.5 {
			s.nodes[last] = before.concat(n)
			s.keys[last] = s.nodes[last].firstKey()
			return
		}
	}
	s.nodes = append(s.nodes, n)
	s.keys = append(s.keys, key)
}

// parents distributes the nodes evenly over new parents.
func (s *siblings) parents() []*node {
	count := (len(s.nodes) + childrenMax - 1) / childrenMax
	parents := make([]*node, 0, count)
	for i := range count {
		from, end := i*len(s.nodes)/count, (i+1)*len(s.nodes)/count
		parents = append(parents, &node{children: s.nodes[from:end:end], keys: s.keys[from:end:end]})
	}
	return parents
}

func (n *node) firstKey() []byte {
	if n.children != nil {
		return n.keys[0]
	}
	return n.key(0)
}

// fillRatio returns the node's size as a fraction of its limit.
func (n *node) fillRatio() float64 {
	if n.children != nil {
		return float64(len(n.children)) / childrenMax
	}
	return float64(len(n.rows)) / leafBytesMax
}

func (n *node) concat(next *node) *node {
	if n.children != nil {
		return &node{children: slices.Concat(n.children, next.children), keys: slices.Concat(n.keys, next.keys)}
	}
	var w leafWriter
	w.copy(n, 0, n.len())
	w.copy(next, 0, next.len())
	return w.leaves()[0]
}

// leafWriter collects rows in key order and splits them into leaves.
type leafWriter struct {
	rows    []byte
	offsets []uint32
}

func (w *leafWriter) add(key, value []byte) {
	w.offsets = append(w.offsets, uint32(len(w.rows)))
	w.rows = binary.AppendUvarint(w.rows, uint64(len(key)))
	w.rows = append(append(w.rows, key...), value...)
}

// copy appends the rows of leaf with indexes in [from, end).
func (w *leafWriter) copy(leaf *node, from, end int) {
	if from >= end {
		return
	}
	begin, stop := leaf.offsets[from], uint32(len(leaf.rows))
	if end < len(leaf.offsets) {
		stop = leaf.offsets[end]
	}
	base := uint32(len(w.rows))
	w.rows = append(w.rows, leaf.rows[begin:stop]...)
	for _, at := range leaf.offsets[from:end] {
		w.offsets = append(w.offsets, at-begin+base)
	}
}

// leaves copies the rows into leaves of about equal size and resets the writer.
func (w *leafWriter) leaves() []*node {
	if len(w.offsets) == 0 {
		return nil
	}
	count := (len(w.rows) + leafBytesMax - 1) / leafBytesMax
	leaves := make([]*node, 0, count)
	targetBytes := uint32(len(w.rows) / count)
	for from := 0; from < len(w.offsets); {
		begin, stop := w.offsets[from], uint32(len(w.rows))
		// The leaf takes the rows that start within targetBytes of its first, so at least one.
		end, _ := slices.BinarySearch(w.offsets, begin+targetBytes+1)
		if end < len(w.offsets) {
			stop = w.offsets[end]
		}
		leaf := &node{rows: make([]byte, stop-begin), offsets: make([]uint32, end-from)}
		copy(leaf.rows, w.rows[begin:stop])
		for i, at := range w.offsets[from:end] {
			leaf.offsets[i] = at - begin
		}
		leaves = append(leaves, leaf)
		from = end
	}
	w.rows = w.rows[:0]
	w.offsets = w.offsets[:0]
	return leaves
}
