package env

import "golang.org/x/sys/unix"

// bootID returns the UUID of the current boot session.
func bootID() string {
	id, err := unix.Sysctl("kern.bootsessionuuid")
	if err != nil {
		return ""
	}
	return id
}
