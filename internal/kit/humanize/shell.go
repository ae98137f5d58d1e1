package humanize

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
)

// ShellWord quotes s for a shell, unless that is not needed. Each name in a command that Moldau suggests
// passes through it, which internal/lint checks. No quotes keep a name such as -bHOST from being a flag, so
// that becomes a placeholder.
func ShellWord(s string) string {
	// Trim leaves nothing if s has only characters that need no quotes.
	isPlain := strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz0123456789._-:=,@/") == ""
	_, err := strconv.ParseFloat(s, 64)
	switch {
	case strings.HasPrefix(s, "-") && s != "-" && err != nil:
		return ShellWord("<" + s + ">")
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

// Flag is an element for ShellWords that is no name.
type Flag string

// ShellWords quotes each of list but a Flag with ShellWord, and separates them with spaces.
func ShellWords[T any](list []T) string {
	words := make([]string, len(list))
	for i, item := range list {
		if flag, ok := any(item).(Flag); ok {
			words[i] = string(flag)
		} else {
			words[i] = ShellWord(fmt.Sprint(item))
		}
	}
	return strings.Join(words, " ")
}
