package console

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// contentSecurityPolicy allows only the console's own files. Trusted Types without a policy also
// disable innerHTML and its relatives, so a mistake in a script cannot turn a record into markup.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; " +
	"trusted-types 'none'"

// apiHeader must be present in every API request. Another site can add it only after a CORS preflight,
// which the console never allows. That also keeps other sites from starting expensive reads.
const apiHeader = "X-Moldau-Console"

// guard protects next against DNS rebinding and cross-site request forgery, and sets the headers that
// limit what a page can do.
func (c *Console) guard(next http.Handler) http.Handler {
	next = http.NewCrossOriginProtection().Handler(next)
	allowed := slices.Concat([]string{"localhost", "*.localhost"}, c.opt.Hosts, c.opt.Config.AllowedHosts)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		if host := hostName(r.Host); !isAllowedHost(host, allowed) {
			http.Error(w, fmt.Sprintf("the console is not served under the name %q; "+
				"add it to moldau.console.allowed.hosts", host),
				http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// hostName returns the name in a Host header, without its port. Ports are not checked, because port
// mappings change them and an attacker chooses only the name.
func hostName(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		header = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(header, "[]"), "."))
}

// isAllowedHost reports whether host matches a pattern, or is an IP address, which cannot be rebound.
func isAllowedHost(host string, patterns []string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		pattern = strings.ToLower(strings.TrimSuffix(pattern, "."))
		suffix, isWildcard := strings.CutPrefix(pattern, "*")
		return host == pattern || (isWildcard && strings.HasSuffix(host, suffix))
	})
}
