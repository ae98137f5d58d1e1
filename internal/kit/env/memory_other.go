//go:build !unix

package env

// OffHeap returns n zeroed items. On this platform they are on the Go heap, and free does nothing.
func OffHeap[T any](n int) (items []T, free func()) { return make([]T, n), func() {} }
