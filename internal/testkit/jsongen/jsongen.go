// Package jsongen generates the JSON on which parsers disagree, for property tests.
package jsongen

import (
	"math/rand/v2"
	"strings"
)

// Names are the names of members, without their escapes.
var Names = []string{"a", "b", "ü", "a b"}

var (
	names   = []string{`"a"`, `"a"`, `"b"`, `"\u0061"`, `"ü"`, `"\u00FC"`, `"a b"`, `""`}
	scalars = strings.Fields(`null true false 0 -0 1 1.0 2 -1.5 1e2 1E+400 9007199254740993 ` +
		`123456789012345678901234567890 "" "1" "a" "A" "Müller" "M\u00fcller" "M\u00DCLLER" "İ\u0130K" "a\"b" "a\\" ` +
		`"\\u0061" "\/\n\t" "\ud83d\ude00😀" "\ud800" "\ud800\u0061" "{\"a\":1}" "a,\u0020b:[c]" "ABCXYZ@[` + "`" + `{abcxyz"`)
	spaces = []string{"", "", "", "", " ", "\n\t", "\r\n "}
	faults = []string{"", ",", "}", "]", `"`, `\`, ":", "x", "01", "\xff", "\x00", "\u00a0", "\v", "{}", `\u12`}
)

// Text returns a value with repeated names, escapes, large numbers and white space. One in five is damaged
// at a random place, and then probably invalid.
func Text(r *rand.Rand) []byte {
	const depth = 4
	text := appendValue(nil, r, depth)
	if r.IntN(5) > 0 {
		return text
	}
	at := r.IntN(len(text) + 1)
	end := min(at+r.IntN(3), len(text))
	return []byte(string(text[:at]) + Pick(r, faults) + string(text[end:]))
}

// Pick returns one of the choices.
func Pick[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }

func appendValue(dst []byte, r *rand.Rand, depth int) []byte {
	dst = append(dst, Pick(r, spaces)...)
	switch n := r.IntN(depth + 1); {
	case n == 0:
		dst = append(dst, Pick(r, scalars)...)
	case r.IntN(4) == 0:
		dst = appendContainer(dst, r, "[]", depth)
	default:
		dst = appendContainer(dst, r, "{}", depth)
	}
	return append(dst, Pick(r, spaces)...)
}

func appendContainer(dst []byte, r *rand.Rand, brackets string, depth int) []byte {
	dst = append(dst, brackets[0])
	for i := range r.IntN(5) {
		if i > 0 {
			dst = append(dst, ',')
		}
		if brackets == "{}" {
			dst = append(dst, Pick(r, spaces)+Pick(r, names)+Pick(r, spaces)+":"...)
		}
		dst = appendValue(dst, r, r.IntN(depth))
	}
	return append(dst, brackets[1])
}
