package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// JAAS is the value of sasl.jaas.config: one Java login module and its options.
type JAAS struct {
	Module  string // class name
	Options map[string]string
}

// ParseJAAS parses `MODULE FLAG [NAME=VALUE]...;`. A name or value is a word or a string in single
// or double quotes with backslash escapes. Java comments are ignored, and the final semicolon may be
// omitted. Errors never quote the input, because it contains passwords.
func ParseJAAS(line string) (JAAS, error) {
	tokens, err := scanJAAS(line)
	if err != nil {
		return JAAS{}, err
	}
	if end := slices.Index(tokens, jaasToken{symbol: ';'}); end >= 0 {
		if end != len(tokens)-1 {
			return JAAS{}, errors.New("text follows the semicolon; specify exactly one login module")
		}
		tokens = tokens[:end]
	}
	flags := []string{"required", "requisite", "sufficient", "optional"}
	if len(tokens) < 2 || tokens[0].symbol != 0 || !slices.Contains(flags, strings.ToLower(tokens[1].text)) {
		return JAAS{}, errors.New(`expected a login module and a control flag, as in: ` + scramModule + ` required username="alice" password="secret";`)
	}
	j := JAAS{Module: tokens[0].text, Options: map[string]string{}}
	for i, option := range slices.Collect(slices.Chunk(tokens[2:], 3)) {
		if len(option) < 3 || option[0].symbol != 0 || option[1].symbol != '=' || option[2].symbol != 0 {
			return JAAS{}, fmt.Errorf(`option %d is not of the form name="value"`, i+1)
		}
		j.Options[option[0].text] = option[2].text
	}
	return j, nil
}

// jaasToken is a symbol, or else a word or a quoted string.
type jaasToken struct {
	symbol byte // '=', ';' or 0
	text   string
}

func scanJAAS(s string) (tokens []jaasToken, err error) {
	for {
		var text string
		switch s = strings.TrimLeftFunc(s, unicode.IsSpace); {
		case s == "":
			return tokens, nil
		case strings.HasPrefix(s, "//"):
			_, s, _ = strings.Cut(s, "\n")
		case strings.HasPrefix(s, "/*"):
			_, s, _ = strings.Cut(s[2:], "*/")
		case s[0] == '=' || s[0] == ';':
			tokens, s = append(tokens, jaasToken{symbol: s[0]}), s[1:]
		case s[0] == '"' || s[0] == '\'':
			if text, s, err = cutJAASString(s); err != nil {
				return nil, err
			}
			tokens = append(tokens, jaasToken{text: text})
		default:
			end := strings.IndexFunc(s+" ", func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`=;"'`, r) })
			tokens, s = append(tokens, jaasToken{text: s[:end]}), s[end:]
		}
	}
}

// cutJAASString splits s after the quoted string at its start, and returns that string unescaped.
func cutJAASString(s string) (text, rest string, err error) {
	var b strings.Builder
	for i := 1; i < len(s); i++ {
		c := s[i]
		if c == s[0] {
			return b.String(), s[i+1:], nil
		}
		if c == '\\' && i+1 < len(s) {
			i++
			c = s[i]
			if k := strings.IndexByte("abfnrtv", c); k >= 0 {
				c = "\a\b\f\n\r\t\v"[k]
			}
		}
		b.WriteByte(c)
	}
	return "", "", errors.New("a quoted string is not closed")
}
