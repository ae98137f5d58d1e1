package env

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestBlockCountsAreInFragments(t *testing.T) {
	if got := blockBytes(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096}); got != 4096 {
		t.Errorf("a block has %d bytes, want 4096", got)
	}
}

func TestReservedBlocksAreNeitherUsedNorFree(t *testing.T) {
	total, free := usableBlocks(&unix.Statfs_t{Blocks: 250, Bfree: 205, Bavail: 45})
	if total != 90 || free != 45 {
		t.Errorf("%d of %d blocks are free, want 45 of 90", free, total)
	}
}
