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
