//go:build !linux

package subject

// KeepFreeMemory does nothing on this platform. On Linux it keeps free memory from the host of a virtual machine.
func KeepFreeMemory(int64) error { return nil }
