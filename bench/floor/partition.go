package main

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sort"
	"sync"
	"time"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// headerLen is the size of a record batch header. The other constants are byte positions of its
// fields.
const (
	headerLen         = 61
	lengthAt          = 8
	crcAt             = 17
	attributesAt      = 21
	lastOffsetDeltaAt = 23
)

// partition is one file of batches with an in-memory index.
type partition struct {
	file *os.File

	mu struct {
		sync.Mutex
		index    []indexEntry
		next     int64 // log end offset
		size     int64
		appended chan struct{} // closed by the next append; nil if no fetch is waiting
	}
}

// indexEntry maps a batch's base offset to its file position.
type indexEntry struct{ offset, pos int64 }

// append assigns the next offsets to the batch and writes it.
func (p *partition) append(batch []byte) (base int64, err error) {
	be := binary.BigEndian
	// The length field excludes the first 12 bytes: the base offset and itself.
	if len(batch) < headerLen || int(be.Uint32(batch[lengthAt:]))+12 != len(batch) {
		return 0, fmt.Errorf("batch of %d bytes does not match the length in its header", len(batch))
	}
	if crc32.Checksum(batch[attributesAt:], castagnoli) != be.Uint32(batch[crcAt:]) {
		return 0, fmt.Errorf("a batch of %d bytes has a wrong CRC", len(batch))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	base = p.mu.next
	be.PutUint64(batch, uint64(base))
	if _, err := p.file.Write(batch); err != nil {
		return 0, err
	}
	p.mu.index = append(p.mu.index, indexEntry{base, p.mu.size})
	p.mu.next += int64(be.Uint32(batch[lastOffsetDeltaAt:])) + 1
	p.mu.size += int64(len(batch))
	if p.mu.appended != nil {
		close(p.mu.appended)
		p.mu.appended = nil
	}
	return base, nil
}

// end returns the log end offset.
func (p *partition) end() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.next
}

// region waits until offset exists or the deadline passes. It returns the position and length of up
// to limit bytes, starting at the batch that contains offset, and the log end offset. offset must
// not be negative.
func (p *partition) region(offset int64, limit int64, deadline time.Time) (pos, n, end int64) {
	for {
		p.mu.Lock()
		end = p.mu.next
		if offset < end {
			i := sort.Search(len(p.mu.index), func(i int) bool { return p.mu.index[i].offset > offset }) - 1
			pos = p.mu.index[i].pos
			n = min(limit, p.mu.size-pos)
			p.mu.Unlock()
			return pos, n, end
		}
		if p.mu.appended == nil {
			p.mu.appended = make(chan struct{})
		}
		appended := p.mu.appended
		p.mu.Unlock()
		remaining := time.Until(deadline)
		if remaining <= 0 {
			return 0, 0, end
		}
		timer := time.NewTimer(remaining)
		select {
		case <-appended:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// topics holds all partitions.
type topics struct {
	dir string
	mu  struct {
		sync.RWMutex
		count map[string]int32
		open  map[key]*partition
	}
}

// key names partition n of a topic.
type key struct {
	topic string
	n     int32
}

func newTopics(dir string) *topics {
	t := &topics{dir: dir}
	t.mu.count = map[string]int32{}
	t.mu.open = map[key]*partition{}
	return t
}

// partitions returns the partition count of a topic.
func (t *topics) partitions(topic string) int32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return max(t.mu.count[topic], 1)
}

func (t *topics) create(topic string, partitions int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.count[topic] = partitions
}

// remove deletes a topic's files. Readers that have them open can finish.
func (t *topics) remove(topic string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.mu.count, topic)
	for k, p := range t.mu.open {
		if k.topic == topic {
			_ = os.Remove(p.file.Name()) // best effort: the directory is temporary
			delete(t.mu.open, k)
		}
	}
}

// partition returns the partition, whose file is created at its first use.
func (t *topics) partition(topic []byte, n int32) (*partition, error) {
	t.mu.RLock()
	p := t.mu.open[key{string(topic), n}] // the conversion does not allocate in a map lookup
	t.mu.RUnlock()
	if p != nil {
		return p, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	k := key{string(topic), n}
	if p := t.mu.open[k]; p != nil {
		return p, nil
	}
	f, err := os.Create(filepath.Join(t.dir, fmt.Sprintf("%s-%d.log", filepath.Base(k.topic), n)))
	if err != nil {
		return nil, err
	}
	p = &partition{file: f}
	t.mu.open[k] = p
	return p, nil
}
