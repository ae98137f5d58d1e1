package humanize

import (
	"fmt"
	"strings"
	"unicode"
)

// ShellWord quotes s for a shell, unless that is not needed. Each name in a command that Moldau suggests
// passes through it, which internal/lint checks.
func ShellWord(s string) string {
	// Trim leaves nothing if s has only characters that need no quotes.
	isPlain := strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz0123456789._-:=,@/") == ""
	switch {
	case isPlain && s != "":
		return s
	case strings.ContainsFunc(s, unicode.IsControl):
		return escapeForShell(s)
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// escapeForShell keeps control characters from a terminal. It escapes quotes too, so that a shell that lacks
// this form of POSIX 2024 still sees one word.
func escapeForShell(s string) string {
	word := []byte("$'")
	for _, b := range []byte(s) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			word = fmt.Appendf(word, `\%03o`, b)
		} else {
			word = append(word, b)
		}
	}
	return string(word) + "'"
}

// ShellWords quotes each of list with ShellWord, and separates them with spaces.
func ShellWords[T any](list []T) string {
	words := make([]string, len(list))
	for i, item := range list {
		words[i] = ShellWord(fmt.Sprint(item))
	}
	return strings.Join(words, " ")
}
