// Package powerloss simulates power loss under the real broker binary. The broker's data is on an
// in-memory FUSE file system that tracks which writes were synced and can discard the rest. After
// every power loss, the test checks each of the documented durability guarantees.
//
//	go test ./faults/powerloss                        a short run, as in make test-nightly
//	make powerloss                             ten minutes; POWERLOSS_TIME=1h for more
//	POWERLOSS_SEED=7 go test -v ./faults/powerloss    repeat one sequence of power losses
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

// lossMode determines which unsynced data survives a power loss.
type lossMode int

const (
	dropAll    lossMode = iota // nothing survives
	keepSome                   // each 4 KiB block and directory entry survives at random
	tearBlocks                 // only random 512-byte sectors of one block per file survive
	zeroTails                  // file sizes survive, but appended data reads as zeros
	keepAll                    // everything survives
	numLossModes
)

func (m lossMode) String() string {
	return [...]string{
		"all unsynced data dropped", "random blocks kept", "torn block", "appended data zeroed",
		"all unsynced data kept",
	}[m]
}

const (
	blockLen  = 4096
	sectorLen = 512
)

// node is a file or directory. It holds both the current state and the last synced state.
type node struct {
	id            uint64
	dir           bool
	entries       map[string]*node // directory entries
	syncedEntries map[string]*node // entries as of the last sync
	data          []byte           // file contents
	syncedData    []byte           // data as of the last sync
	modified      time.Time
	syncsStarted  int
	lastSyncDone  int // number of the newest completed sync
}

// disk is the simulated file system.
type disk struct {
	mu     sync.Mutex
	root   *node
	lastID uint64
	speed  speed // changes only while the disk is unmounted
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
		n.entries = map[string]*node{}
		n.syncedEntries = map[string]*node{}
	}
	return n
}

// beginSync snapshots the node's data or entries and returns a function that makes the snapshot
// durable. If syncs overlap, the one that started last wins.
func (n *node) beginSync() (complete func()) {
	n.syncsStarted++
	seq := n.syncsStarted
	names := maps.Clone(n.entries)
	data := slices.Clone(n.data)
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

// write stores p at off, filling any gap after the end of the file with zeros.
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

// losePower discards unsynced data according to m. The file system must be unmounted.
func (d *disk) losePower(m lossMode, r *rand.Rand) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.root = d.survivor(d.root, m, r, map[*node]*node{})
	simulateReboot(d.root, r)
}

// survivor returns the state of n after a power loss. done ensures that a node with two names is
// processed only once.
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

// firstUnsyncedSector returns the position of the first sector that differs from the synced data.
func (n *node) firstUnsyncedSector() int {
	for at := 0; at < len(n.data); at += sectorLen {
		end := min(at+sectorLen, len(n.data))
		if end > len(n.syncedData) || !bytes.Equal(n.data[at:end], n.syncedData[at:end]) {
			return at
		}
	}
	return len(n.data)
}

// overlay copies data[from:to] to the same range of dst, extending dst with zeros if necessary.
func overlay(dst, data []byte, from, to int) []byte {
	if to > len(dst) {
		dst = append(dst, make([]byte, to-len(dst))...)
	}
	copy(dst[from:to], data[from:to])
	return dst
}

// simulateReboot rewrites the boot IDs in moldau.boot. The machine does not really reboot, so the
// recorded IDs must change for the broker to detect a power loss.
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
