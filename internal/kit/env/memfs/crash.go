package memfs

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

// Keep selects which unsynced changes survive a simulated power loss. Directories behave like
// journals: a rename within one directory is atomic, and changes to one name survive in order.
// There is no ordering between directory entries and file content, or between files.
type Keep int

const (
	// None keeps only synced data.
	None Keep = iota
	// All keeps everything, as after a process crash.
	All
	// Some randomly keeps each directory change, and picks a random version of each 512-byte block
	// and of each file length.
	Some
	// Ordered keeps a random prefix of the changes to each file and directory. The last write may
	// be partial.
	Ordered
	// Torn keeps everything except part or all of the last write to each file.
	Torn
	// Names keeps all directory entries but only synced content, as with delayed allocation.
	Names
	// Content keeps all content but only synced directory entries.
	Content
	// Zeros keeps all directory entries and file lengths, and fills unsynced extensions with zeros.
	Zeros
	// Noise is like Zeros but fills with random bytes, which stand for stale disk blocks.
	Noise
)

// Keeps lists all Keep modes.
var Keeps = []Keep{None, All, Some, Ordered, Torn, Names, Content, Zeros, Noise}

func (k Keep) String() string {
	names := []string{"none", "all", "some", "ordered", "torn", "names", "content", "zeros", "noise"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("Keep(%d)", int(k))
}

// Crash returns a copy of the file system after a simulated power loss. seed determines the random
// choices. f is not modified.
func (f *FS) Crash(keep Keep, seed uint64) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := &crash{keep: keep, rand: rand.New(rand.NewPCG(seed, 1)), done: map[*node]*node{}}
	after := New()
	after.Now, after.Capacity = f.Now, f.Capacity
	after.LikeWindows = f.LikeWindows
	after.root = c.recoverNode(f.root)
	return after
}

// crash computes the nodes that survive. A node is a file or directory. It has a visible state
// (data or children), a durable state (synced or durable), and the unsynced changes between them
// (writes or dirChanges). A write whose p is nil sets the length of the file to off. Any other has
// at least one byte.
type crash struct {
	keep Keep
	rand *rand.Rand
	done map[*node]*node // memoized results; a node may have several names
}

func (c *crash) recoverNode(n *node) *node {
	if s := c.done[n]; s != nil {
		return s
	}
	s := &node{dir: n.dir, modified: n.modified, linked: n.linked}
	c.done[n] = s
	if n.dir {
		s.children = c.survivingEntries(n)
		for _, name := range slices.Sorted(maps.Keys(s.children)) {
			s.children[name] = c.recoverNode(s.children[name])
		}
	} else {
		s.data = c.survivingContent(n)
		s.synced = slices.Clone(s.data)
	}
	s.sync()
	return s
}

// survivingEntries returns the entries of directory n after the crash.
func (c *crash) survivingEntries(n *node) map[string]*node {
	names := maps.Clone(n.durable)
	kept := c.keptNames(len(n.dirChanges))
	lost := map[string]bool{} // later changes to these names are lost too
	for i, change := range n.dirChanges {
		ok := kept(i)
		for name := range change {
			ok = ok && !lost[name]
		}
		if ok {
			change.apply(names)
			continue
		}
		for name := range change {
			lost[name] = true
		}
	}
	return names
}

// keptNames returns a predicate for which of a directory's n changes survive.
func (c *crash) keptNames(n int) func(i int) bool {
	switch c.keep {
	case None, Content:
		return func(int) bool { return false }
	case Some:
		flip := c.biasedCoin()
		return func(int) bool { return flip() }
	case Ordered:
		end := c.rand.IntN(n + 1)
		return func(i int) bool { return i < end }
	}
	return func(int) bool { return true }
}

// biasedCoin returns a coin with a random bias, so that some files and directories lose most
// changes and others lose few.
func (c *crash) biasedCoin() func() bool {
	eighths := []int{1, 4, 7}[c.rand.IntN(3)] // the probability of true
	return func() bool { return c.rand.IntN(8) < eighths }
}

func (c *crash) survivingContent(n *node) []byte {
	writes := len(n.writes)
	switch c.keep {
	case None, Names:
		return slices.Clone(n.synced)
	case Some:
		return c.randomBlocks(n)
	case Ordered:
		return c.contentAfter(n, c.rand.IntN(writes+1))
	case Torn:
		return c.contentAfter(n, max(writes-1, 0))
	case Zeros:
		// The synced content gets the visible length.
		return write{off: int64(len(n.data))}.apply(slices.Clone(n.synced))
	case Noise:
		data := write{off: int64(len(n.data))}.apply(slices.Clone(n.synced))
		for i := len(n.synced); i < len(data); i++ {
			data[i] = byte(c.rand.Uint32())
		}
		return data
	}
	return slices.Clone(n.data)
}

// contentAfter returns the content of n after its first k unsynced writes and, with probability
// 1/2, a prefix of the next.
func (c *crash) contentAfter(n *node, k int) []byte {
	data := slices.Clone(n.synced)
	for _, w := range n.writes[:k] {
		data = w.apply(data)
	}
	if k < len(n.writes) && n.writes[k].p != nil && c.rand.IntN(2) == 0 {
		data = n.writes[k].prefix(c.rand.IntN(len(n.writes[k].p))).apply(data)
	}
	return data
}

// block is the size of an atomic disk write in bytes.
const block = 512

// randomBlocks returns the content of n with each block, and the length, taken from a random point
// in the write history. Blocks that never reached the disk read as zeros.
func (c *crash) randomBlocks(n *node) []byte {
	flip := c.biasedCoin()
	data, out := slices.Clone(n.synced), slices.Clone(n.synced)
	// Reservoir sampling: the nth version of the length, or of a block, replaces the choice so far
	// with probability 1/n.
	size := len(data)         // the chosen length
	sizes := 1                // how many lengths the file has had
	versions := map[int]int{} // how often each block was written, by its offset
	for _, w := range n.writes {
		oldLen := len(data)
		data = w.apply(data)
		if len(data) != oldLen {
			sizes++
			if c.rand.IntN(sizes) == 0 {
				size = len(data)
			}
		}
		from, end := int(w.off), int(w.off)+len(w.p)
		if w.p == nil {
			from = min(oldLen, len(data))
			end = max(oldLen, len(data))
		}
		for at := from / block * block; at < end; at += block {
			versions[at]++
			if c.rand.IntN(versions[at]+1) == 0 {
				out = keepBlock(out, data, at)
			}
		}
	}
	// Also give some blocks, and perhaps the length, their final version.
	for _, at := range slices.Sorted(maps.Keys(versions)) {
		if flip() {
			out = keepBlock(out, data, at)
		}
	}
	if flip() {
		size = len(n.data)
	}
	return write{off: int64(size)}.apply(out)
}

// keepBlock copies the block that starts at byte at from data to out, and returns the new out.
func keepBlock(out, data []byte, at int) []byte {
	var b [block]byte
	if at < len(data) {
		copy(b[:], data[at:])
	}
	return write{int64(at), b[:]}.apply(out)
}
