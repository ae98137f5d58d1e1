package state

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
)

// Memory is an in-memory engine.
//
// It is a copy-on-write B+ tree. Apply copies the nodes that a batch touches and publishes them by
// replacing the root, so readers need no lock and every Scan is a snapshot. A leaf stores its rows
// in one pointer-free slice, which gives the garbage collector about a hundredth of the work of a
// map of slices.
type Memory struct {
	root atomic.Pointer[node] // nil if the tree is empty
	mu   struct {
		sync.Mutex // held by Apply
		leafWriter // scratch space for building leaves
	}
}

// NewMemory returns an empty engine.
func NewMemory() *Memory { return &Memory{} }

// Get implements Engine.
func (m *Memory) Get(key, dst []byte) ([]byte, bool, error) {
	leaf, _ := m.root.Load().leafOf(key)
	if i, ok := leaf.search(key); ok {
		return append(dst, leaf.value(i)...), true, nil
	}
	return dst, false, nil
}

// GetMany implements Engine. The keys are sorted, so consecutive ones often share a leaf.
func (m *Memory) GetMany(keys [][]byte, found func(i int, value []byte)) error {
	var (
		root = m.root.Load()
		leaf *node
		end  []byte // where the next leaf begins
	)
	for n, key := range keys {
		if leaf == nil || (end != nil && bytes.Compare(key, end) >= 0) {
			leaf, end = root.leafOf(key)
		}
		if i, ok := leaf.search(key); ok {
			found(n, leaf.value(i))
		}
	}
	return nil
}

// Apply implements Engine. It never fails.
func (m *Memory) Apply(b *Batch) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	root := m.root.Load()
	// A step is one range deletion, or point changes in key order. Each returns the nodes that
	// replace the root, and buildRoot joins them into a tree again.
	for step := range b.Steps() {
		var top []*node
		if step[0].Op == DeleteRange {
			top = root.deleteRange(step[0].Key, step[0].Value, &m.mu.leafWriter)
		} else {
			top = root.merge(step, &m.mu.leafWriter)
		}
		root = buildRoot(top)
	}
	m.root.Store(root)
	return nil
}

// Size is the number of bytes of all rows.
func (m *Memory) Size() int64 { return m.root.Load().size() }

// Close implements Engine.
func (m *Memory) Close() error {
	m.root.Store(nil)
	return nil
}

// Scan implements Engine.
func (m *Memory) Scan(low, high []byte, backward bool) Rows {
	r := &memoryRows{root: m.root.Load(), low: bytes.Clone(low), high: bytes.Clone(high)}
	if backward {
		r.SeekBackward(r.high)
	} else {
		r.Seek(r.low)
	}
	return r
}

// memoryRows iterates leaf by leaf. Leaves have no sibling links, so it finds the next one from the
// root by its separator key.
type memoryRows struct {
	root      *node
	low, high []byte
	backward  bool
	leaf      *node
	at        int    // the row in leaf
	next      []byte // separator key of the next leaf in scan direction; nil if there is none
}

// Seek and SeekBackward do not clamp their argument. Rows requires it to be within the scan's
// bounds.
func (r *memoryRows) Seek(key []byte) {
	r.backward = false
	r.leaf, r.next = r.root.leafOf(key)
	at, _ := r.leaf.search(key)
	r.at = at - 1 // Next advances before it reads
}

func (r *memoryRows) SeekBackward(end []byte) {
	r.backward = true
	r.leaf, r.next = r.root.leafBefore(end)
	r.at = r.leaf.countBelow(end)
}

func (r *memoryRows) Next() bool {
	if r.backward {
		for r.at--; r.at < 0; r.at-- {
			if r.next == nil {
				return false
			}
			begin := r.next
			r.leaf, r.next = r.root.leafBefore(begin)
			r.at = r.leaf.len()
		}
		return bytes.Compare(r.Key(), r.low) >= 0
	}
	for r.at++; r.at >= r.leaf.len(); {
		if r.next == nil {
			return false
		}
		r.leaf, r.next = r.root.leafOf(r.next)
		r.at = 0
	}
	return r.high == nil || bytes.Compare(r.Key(), r.high) < 0
}

func (r *memoryRows) Key() []byte   { return r.leaf.key(r.at) }
func (r *memoryRows) Value() []byte { return r.leaf.value(r.at) }
func (r *memoryRows) Err() error    { return nil }
func (r *memoryRows) Close() error  { return nil }

// node is a leaf or an internal node, whose children all have the same height. A nil node is an
// empty leaf.
type node struct {
	children []*node
	keys     [][]byte // lower bound of each child: its first key when it was created

	rows    []byte   // leaf only: repeated varint key length, key and value
	offsets []uint32 // start of each row in rows
}

const (
	leafBytesMax = 2 << 10 // larger leaves are split, unless they hold a single row
	childrenMax  = 64
)

func (n *node) len() int {
	if n == nil {
		return 0
	}
	return len(n.offsets)
}

func (n *node) size() (bytes int64) {
	if n == nil {
		return 0
	}
	for _, child := range n.children {
		bytes += child.size()
	}
	return bytes + int64(len(n.rows))
}

func (n *node) key(i int) []byte {
	key, _ := n.row(i)
	return key
}

func (n *node) value(i int) []byte {
	_, value := n.row(i)
	return value
}

func (n *node) row(i int) (key, value []byte) {
	end := len(n.rows)
	if i+1 < len(n.offsets) {
		end = int(n.offsets[i+1])
	}
	row := n.rows[n.offsets[i]:end:end]
	size, w := binary.Uvarint(row) // w is the width of the varint
	keyEnd := w + int(size)
	return row[w:keyEnd:keyEnd], row[keyEnd:]
}

// search returns the index of the leaf's first row with a key >= key, and whether the keys are
// equal.
func (n *node) search(key []byte) (i int, found bool) {
	low, high := 0, n.len()
	for low < high {
		mid := int(uint(low+high) >> 1)
		switch c := bytes.Compare(n.key(mid), key); {
		case c == 0:
			return mid, true
		case c < 0:
			low = mid + 1
		default:
			high = mid
		}
	}
	return low, false
}

// countBelow returns the number of the leaf's keys below end. A nil end means no bound.
func (n *node) countBelow(end []byte) int {
	if end == nil {
		return n.len()
	}
	i, _ := n.search(end)
	return i
}

// child returns the index of the child whose range contains key.
func (n *node) child(key []byte) int {
	i, found := slices.BinarySearchFunc(n.keys, key, bytes.Compare)
	if found || i == 0 {
		return i
	}
	return i - 1
}

// leafOf returns the leaf whose range contains key, and the lower bound of the next leaf, or nil
// for the last leaf.
func (n *node) leafOf(key []byte) (leaf *node, next []byte) {
	for n != nil && n.children != nil {
		i := n.child(key)
		if i+1 < len(n.keys) {
			next = n.keys[i+1]
		}
		n = n.children[i]
	}
	return n, next
}

// leafBefore returns the leaf with the last key below end, and its lower bound, or nil for the
// first leaf. A nil end means no bound.
func (n *node) leafBefore(end []byte) (leaf *node, begin []byte) {
	for n != nil && n.children != nil {
		i := len(n.keys) - 1
		if end != nil {
			i, _ = slices.BinarySearchFunc(n.keys, end, bytes.Compare)
			i = max(i-1, 0)
		}
		if i > 0 {
			begin = n.keys[i]
		}
		n = n.children[i]
	}
	return n, begin
}
