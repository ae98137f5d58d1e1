package env_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/moldau/moldau/internal/kit/env"
)

// StartWriteback starts writing dirty pages without a sync.
func TestStartWriteback(t *testing.T) {
	f, err := env.OS{}.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, 1<<20), 0); err != nil {
		t.Fatal(err)
	}
	dirty := func() uint64 {
		var found unix.Cachestat_t
		if err := unix.Cachestat(uint(f.(env.OSFile).Fd()), &unix.CachestatRange{}, &found, 0); err != nil {
			t.Skip("cachestat requires Linux 6.5:", err)
		}
		return found.Dirty
	}
	if dirty() == 0 {
		t.Skip("the file system of the temporary directory has no dirty pages")
	}
	env.StartWriteback(f)
	if n := dirty(); n > 0 {
		t.Errorf("%d pages are still dirty", n)
	}
}

// A direct read returns the same bytes as a buffered read, and neither evicts cached pages nor
// caches new ones.
func TestDirectReaderBypassesPageCache(t *testing.T) {
	const size, half = 8 << 20, 4 << 20
	fsys := env.Watch(env.OS{}, func(error) {}, func(error) {}) // wrapped as in the broker
	f, err := fsys.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	want := bytes.Repeat([]byte("moldau "), size/7+1)[:size]
	if _, err := f.WriteAt(want, 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err != nil { // only clean pages can be dropped
		t.Fatal(err)
	}
	fd := int(f.(interface{ Unwrap() env.File }).Unwrap().(env.OSFile).Fd())
	if err := unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	if cachedPages(t, fd, 0, size) > 0 {
		t.Skip("the temporary directory's file system does not evict pages")
	}
	got := make([]byte, size)
	if _, err := f.ReadAt(got[:64<<10], 0); err != nil { // cache the start of the file
		t.Fatal(err)
	}
	warm, ahead := cachedPages(t, fd, 0, half), cachedPages(t, fd, half, half) // includes readahead
	direct := env.DirectReader(f)
	for at := 0; at < size; at += 64 << 10 {
		if n, err := direct.ReadAt(got[at:at+64<<10], int64(at)); n != 64<<10 || err != nil {
			t.Fatal(n, err)
		}
	}
	if !bytes.Equal(got, want) {
		t.Error("the direct read returned different bytes")
	}
	for _, c := range []struct{ off, n, want int }{
		{1, 10, 10},
		{4095, 2, 2},
		{size - 3, 3, 3},
		{size - 3, 10, 3},
		{size, 5, 0},
		{100, 300_000, 300_000},
	} {
		p := make([]byte, c.n)
		n, err := direct.ReadAt(p, int64(c.off))
		if n != c.want || !bytes.Equal(p[:n], want[c.off:c.off+n]) || (n < c.n) != errors.Is(err, io.EOF) {
			t.Errorf("%d bytes at %d: %d, %v", c.n, c.off, n, err)
		}
	}
	if now := cachedPages(t, fd, 0, half); now < warm {
		t.Errorf("%d pages that were in use are cached, %d before", now, warm)
	}
	if now := cachedPages(t, fd, half, half); now > ahead || ahead == half/4096 {
		t.Errorf("%d previously unread pages are cached, %d before", now, ahead)
	}
}

// Resident distinguishes evicted ranges from cached ones.
func TestResident(t *testing.T) {
	const size, half = 8 << 20, 4 << 20
	f, err := env.OS{}.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, size), 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
	fd := int(f.(env.OSFile).Fd())
	if !env.Resident(f, 0, size) {
		t.Error("freshly written data is not resident")
	}
	if err := unix.Fadvise(fd, 0, half, unix.FADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	if cachedPages(t, fd, 0, half) > 0 {
		t.Skip("the temporary directory's file system does not evict pages")
	}
	if env.Resident(f, 0, half) || env.Resident(f, 0, size/8*5) || !env.Resident(f, half, half) {
		t.Error("want the evicted half not resident and the other half resident")
	}
}

// cachedPages returns how many pages of a file range are in the page cache.
func cachedPages(t *testing.T, fd, off, n int) (pages int) {
	t.Helper()
	m, err := unix.Mmap(fd, int64(off), n, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(m)
	in := make([]byte, (n+4095)/4096)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&m[0])), uintptr(n),
		uintptr(unsafe.Pointer(&in[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	for _, p := range in {
		pages += int(p & 1)
	}
	return pages
}

func TestBypassPageCache(t *testing.T) {
	const size = 2 << 20
	path := filepath.Join(t.TempDir(), "f")
	want := bytes.Repeat([]byte("o"), size)
	if err := os.WriteFile(path, want, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := env.Watch(env.OS{}, func(error) {}, func(error) {}).Open(path) // wrapped as in the broker
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	env.DropCachedPages(f)
	canEvict := !env.Resident(f, 0, size)
	env.BypassPageCache(f)
	for _, n := range []int{size / 2, 4096} {
		b, free := env.DirectMemory(n)
		t.Cleanup(free)
		copy(b, strconv.Itoa(n))
		copy(want[size-n:], b)
		if _, err := f.WriteAt(b, int64(size-n)); err != nil {
			t.Fatal(err)
		}
	}
	if canEvict && env.Resident(f, size/2, size/2) {
		t.Error("the writes have gone through the page cache")
	}
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file has other bytes: %v", err)
	}
}
