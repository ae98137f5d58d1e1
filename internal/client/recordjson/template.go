package recordjson

import (
	"errors"
	"strings"

	"github.com/itchyny/gojq"
)

// Template is a text with expressions, which are written as in a string of jq: /orders/\(.key.id).
type Template struct {
	// Literals has the text before each expression, and after the last one.
	Literals []string
	// Sources has the expressions, for messages.
	Sources []string
	Expressions
}

// ParseTemplate compiles the expressions as [NewExpression] does. Its errors repeat no literal text, which may
// have a secret.
func ParseTemplate(text string) (*Template, error) {
	t := new(Template)
	var list []*Expression
	for {
		literal, rest, hasExpression := strings.Cut(text, `\(`)
		t.Literals = append(t.Literals, literal)
		if !hasExpression {
			t.Expressions = Combine(list...)
			return t, nil
		}
		end := findClosingParenthesis(rest)
		if end < 0 {
			return nil, errors.New(`a \( is not followed by an expression and its )`)
		}
		e, err := NewExpression(rest[:end])
		if err != nil {
			return nil, err
		}
		list = append(list, e)
		t.Sources = append(t.Sources, rest[:end])
		text = rest[end+1:]
	}
}

func findClosingParenthesis(text string) int {
	for i := range len(text) {
		if text[i] != ')' {
			continue
		}
		if _, err := gojq.Parse("(" + text[:i+1]); err == nil {
			return i
		}
	}
	return -1
}

// NewKeyParts compiles an expression for a key, or a string with several. The key is their joined results.
func NewKeyParts(text string) (Expressions, error) {
	parts, err := compileKey(text)
	return Combine(parts...), err
}
