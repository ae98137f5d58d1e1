// Package hostname checks the Host header of HTTP requests. This protects a port that requires no
// login against DNS rebinding, in which a hostile web page points its own DNS name at the port's
// address so that the browser lets it send requests there.
package hostname

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// FromHeader returns the name in a Host header, without its port. Ports are not checked, because port
// mappings change them and an attacker chooses only the name.
func FromHeader(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		header = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(header, "[]"), "."))
}

// IsAllowed reports whether host matches a pattern, or is an IP address, which cannot be rebound.
// A pattern is a name, or "*" followed by a suffix. host must be a result of FromHeader.
func IsAllowed(host string, patterns []string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		pattern = strings.ToLower(strings.TrimSuffix(pattern, "."))
		suffix, isWildcard := strings.CutPrefix(pattern, "*")
		return host == pattern || (isWildcard && strings.HasSuffix(host, suffix))
	})
}
