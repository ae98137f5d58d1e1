package subject

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// KeepFreeMemory keeps a virtual machine from returning some of its free memory to the host, until this process
// ends. It takes that many bytes, but at most half of the free memory.
//
// Linux reports free blocks of 2 MiB to the host, and the next write to such a block is slow. This function touches
// huge pages, and then frees all but one small page of each. The rest is too small to be reported. The kernel hands
// out its smallest free blocks first, so the page cache gets these, and gives them back when a file is deleted.
func KeepFreeMemory(bytes int64) error {
	const block = 2 << 20
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return err
	}
	blocks := int(min(bytes, int64(info.Freeram)*int64(info.Unit)/2) / block)
	if blocks <= 0 {
		return nil
	}
	memory, err := unix.Mmap(-1, 0, (blocks+1)*block, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return fmt.Errorf("map %d blocks of memory: %w", blocks, err)
	}
	padding := -uintptr(unsafe.Pointer(&memory[0])) % block
	aligned := memory[padding:][:blocks*block]
	if err := unix.Madvise(aligned, unix.MADV_HUGEPAGE); err != nil {
		return fmt.Errorf("ask for transparent huge pages: %w", err)
	}
	page := unix.Getpagesize()
	for at := 0; at < len(aligned); at += page {
		aligned[at] = 1 // the kernel may free a page of zeros
	}
	err = unix.Madvise(memory, unix.MADV_NOHUGEPAGE) // or it would put the huge pages together again
	for at := 0; at < len(aligned) && err == nil; at += block {
		rest := aligned[at+page : at+block]
		// Advice for a part of a huge page splits it. Without that, nothing would be freed yet.
		err = errors.Join(unix.Madvise(rest, unix.MADV_COLD), unix.Madvise(rest, unix.MADV_DONTNEED))
	}
	return err
}
