package humanize

import "strings"

// ShellWord quotes s for a POSIX shell, if necessary.
func ShellWord(s string) string {
	// Trim leaves nothing if s has only characters that need no quotes.
	isPlain := strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz0123456789._-:=,@/") == ""
	if isPlain && s != "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
