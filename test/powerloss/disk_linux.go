// Package powerloss takes the power away from the real broker: its data lies on a file system of ours, which holds back what
// was not synced and, when told, forgets it. What each row of README's table of acknowledgements promises is checked after
// every cut.
//
//	go test ./powerloss                        a short run, as CI has it
//	make powerloss                             ten minutes; POWERLOSS_TIME=1h for more
//	POWERLOSS_SEED=7 go test -v ./powerloss    one sequence of cuts again
package powerloss

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// lossMode is what a cut leaves of that which was not synced.
type lossMode int

const (
	dropAll      lossMode = iota // nothing
	keepSome                     // each block of 4 KiB and each name by chance
	tearBlocks                   // of one block in each file some sectors of 512 bytes, nothing else
	zeroTails                    // the sizes of files, with zeros instead of what was written
	keepAll                      // everything: the system died after it had written it all
	numLossModes                 // their number
)

func (m lossMode) String() string {
	return [...]string{"nothing is kept", "some blocks are kept", "a block is torn", "tails are zeros", "all is kept"}[m]
}

const (
	blockLen  = 4096
	sectorLen = 512
)

// node is a file or a directory, as programs see it and as it would be after a cut.
type node struct {
	id            uint64
	dir           bool
	entries       map[string]*node // of a directory
	syncedEntries map[string]*node // as of its last sync
	data          []byte           // of a file
	syncedData    []byte           // as of its last sync
	modified      time.Time
	syncsStarted  int // begun
	lastSyncDone  int // the latest that has ended
}

// disk is the whole file system.
type disk struct {
	mu     sync.Mutex
	root   *node
	lastID uint64 // id given out
}

func newDisk() *disk {
	d := &disk{}
	d.root = d.newNode(true)
	return d
}

func (d *disk) newNode(dir bool) *node {
	d.lastID++
	n := &node{id: d.lastID, dir: dir, modified: time.Now()}
	if dir {
		n.entries, n.syncedEntries = map[string]*node{}, map[string]*node{}
	}
	return n
}

// beginSync returns what makes the node durable as it is now: the content of a file, or the names in a directory. Of several that are
// under way the latest counts.
func (n *node) beginSync() (complete func()) {
	n.syncsStarted++
	seq, names, data := n.syncsStarted, maps.Clone(n.entries), slices.Clone(n.data)
	return func() {
		if seq < n.lastSyncDone {
			return
		}
		n.lastSyncDone = seq
		if n.dir {
			n.syncedEntries = names
		} else {
			n.syncedData = data
		}
	}
}

// write puts p at off, with zeros before it where the file was shorter.
func (n *node) write(p []byte, off int64) {
	if need := int(off) + len(p); need > len(n.data) {
		if need > cap(n.data) {
			n.data = slices.Grow(n.data, need-len(n.data)+len(n.data)/2)
		}
		end := len(n.data)
		n.data = n.data[:need]
		clear(n.data[end:])
	}
	copy(n.data[off:], p)
	n.modified = time.Now()
}

func (n *node) truncate(size int64) {
	if int(size) <= len(n.data) {
		n.data = n.data[:size]
	} else {
		n.write(make([]byte, int(size)-len(n.data)), int64(len(n.data)))
	}
	n.modified = time.Now()
}

// losePower takes the power away. Nobody may have the file system mounted.
func (d *disk) losePower(m lossMode, r *rand.Rand) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.root = d.survivor(d.root, m, r, map[*node]*node{})
	simulateReboot(d.root, r)
}

// survivor is what is left of n; a node with two names is left once.
func (d *disk) survivor(n *node, m lossMode, r *rand.Rand, done map[*node]*node) *node {
	if kept := done[n]; kept != nil {
		return kept
	}
	kept := d.newNode(n.dir)
	kept.modified = n.modified
	done[n] = kept
	if !n.dir {
		kept.data = n.survivingData(m, r)
		kept.beginSync()()
		return kept
	}
	for name, child := range n.survivingEntries(m, r) {
		kept.entries[name] = d.survivor(child, m, r, done)
	}
	kept.beginSync()()
	return kept
}

func (n *node) survivingEntries(m lossMode, r *rand.Rand) map[string]*node {
	switch m {
	case keepAll:
		return n.entries
	case keepSome:
	default:
		return n.syncedEntries
	}
	kept := map[string]*node{}
	all := maps.Clone(n.entries)
	maps.Copy(all, n.syncedEntries)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		from := n.entries
		if r.IntN(2) == 0 {
			from = n.syncedEntries
		}
		if child := from[name]; child != nil {
			kept[name] = child
		}
	}
	return kept
}

func (n *node) survivingData(m lossMode, r *rand.Rand) []byte {
	kept := slices.Clone(n.syncedData)
	switch m {
	case keepAll:
		return slices.Clone(n.data)
	case zeroTails:
		if len(n.data) > len(kept) {
			kept = append(kept, make([]byte, len(n.data)-len(kept))...)
		}
	case keepSome:
		if len(n.data) < len(n.syncedData) && r.IntN(2) == 0 {
			kept = kept[:len(n.data)]
		}
		for at := 0; at < len(n.data); at += blockLen {
			if r.IntN(2) == 0 {
				kept = overlay(kept, n.data, at, min(at+blockLen, len(n.data)))
			}
		}
	case tearBlocks:
		at := n.firstUnsyncedSector()
		for s := at / blockLen * blockLen; s < min(at/blockLen*blockLen+blockLen, len(n.data)); s += sectorLen {
			if r.IntN(2) == 0 {
				kept = overlay(kept, n.data, s, min(s+sectorLen, len(n.data)))
			}
		}
	}
	return kept
}

// firstUnsyncedSector is the first byte that is not as it was synced.
func (n *node) firstUnsyncedSector() int {
	for at := 0; at < len(n.data); at += sectorLen {
		end := min(at+sectorLen, len(n.data))
		if end > len(n.syncedData) || !bytes.Equal(n.data[at:end], n.syncedData[at:end]) {
			return at
		}
	}
	return len(n.data)
}

// overlay puts data[from:to] at the same place of left, with zeros before it where left is shorter.
func overlay(dst, data []byte, from, to int) []byte {
	if to > len(dst) {
		dst = append(dst, make([]byte, to-len(dst))...)
	}
	copy(dst[from:to], data[from:to])
	return dst
}

// simulateReboot gives the broker's note of the system's boot another boot id, as after a reboot: the system itself goes on.
func simulateReboot(n *node, r *rand.Rand) {
	for name, child := range n.entries {
		if child.dir {
			simulateReboot(child, r)
			continue
		}
		if name != "moldau.boot" {
			continue
		}
		lines := bytes.SplitAfter(child.data, []byte("\n"))
		for i, line := range lines {
			if bytes.HasPrefix(line, []byte("boot: ")) && !bytes.Contains(line, []byte("unknown")) {
				lines[i] = fmt.Appendf(nil, "boot: %08x-0000-4000-8000-%012x\n", r.Uint32(), r.Uint64N(1<<48))
			}
		}
		child.data = bytes.Join(lines, nil)
		child.beginSync()()
	}
}
