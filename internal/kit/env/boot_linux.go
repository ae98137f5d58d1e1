package env

import (
	"os"
	"strings"
)

// bootID returns the random ID that the kernel generated at boot.
func bootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}
