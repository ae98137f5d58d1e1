package journal

import (
	"bytes"
	"fmt"
)

// eraseStepBytes is what one call of Erase writes. Commits wait for it.
const eraseStepBytes = 256 << 10

// Freed returns a mark for Erase, before which lies all that the checkpoints so far have freed, and all that
// earlier runs have left.
func (j *Journal) Freed() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.freed
}

// Erase overwrites the next part of the ring before a mark with zeros, and reports whether more is left. Without
// it, a quiet ring would keep copies of deleted records forever. What commits have overwritten needs no erasing.
func (j *Journal) Erase(mark int64) (hasMore bool, err error) {
	j.commit.Lock()
	defer j.commit.Unlock()
	j.mu.Lock()
	size, from := j.mu.size, max(j.commit.erased, j.mu.head-j.mu.size)
	j.mu.Unlock()
	if j.commit.file == nil || from >= mark {
		return false, nil
	}
	position := (from + size) % size
	n := min(eraseStepBytes, commitBytesMax(size), mark-from, size-position)
	found := j.bufferLocked(n)
	_, err = j.commit.file.ReadAt(found, position)
	if err == nil && len(bytes.TrimLeft(found, "\x00")) > 0 {
		if err = j.writeZerosLocked(position, n); err == nil {
			err = j.commit.file.Sync()
		}
	}
	if err != nil {
		return false, fmt.Errorf("erase %s: %w", j.commit.file.Name(), err)
	}
	j.commit.erased = from + n
	return j.commit.erased < mark, nil
}
