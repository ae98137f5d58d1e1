//go:build unix

package env

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// OffHeap allocates n zeroed items outside the Go heap and returns a function that frees them. It
// suits large temporary tables, which would otherwise inflate the garbage collector's heap target.
// T must not contain pointers, and the items must not be used after free.
func OffHeap[T any](n int) (items []T, free func()) {
	var one T
	// An anonymous mapping has no file, so the descriptor is -1 and the offset 0.
	mapped, err := unix.Mmap(-1, 0, max(n, 1)*int(unsafe.Sizeof(one)), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil { // out of mappings, or forbidden
		return make([]T, n), func() {}
	}
	// Munmap fails only for memory that is not mapped.
	return unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(mapped))), n), func() { _ = unix.Munmap(mapped) }
}
