//go:build !linux && !darwin

package env

// bootID returns "" because this platform has no boot ID.
func bootID() string { return "" }
