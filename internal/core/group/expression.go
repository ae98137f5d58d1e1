package group

import (
	"fmt"
	"regexp"
	"regexp/syntax"
)

// unrolledMax bounds an expression whose repetitions are written out, as they are when it is compiled. The bound of package regexp lets
// one take seconds and hundreds of megabytes, while all groups of a loop wait.
const unrolledMax = 4 * TextMax

// wideMax bounds the classes and ranges beyond ASCII. Where case does not matter the parser visits each of their characters, which takes
// milliseconds for one; so they are counted in the text, before it runs.
const wideMax = 16

var wide = regexp.MustCompile(`\\[pP]|-\\x\{|-[^[:ascii:]]`)

// Compile reads a regular expression as clients send it: RE2, and the whole of a name has to match (G-26).
func Compile(expression string) (matches func(name string) bool, err error) {
	if len(expression) > TextMax {
		return nil, fmt.Errorf("a regular expression of %d characters is longer than %d", len(expression), TextMax)
	}
	if len(wide.FindAllStringIndex(expression, wideMax+1)) > wideMax {
		return nil, fmt.Errorf("the regular expression has more than %d classes or ranges beyond ASCII; use . for them", wideMax)
	}
	tree, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if unrolled(tree) > unrolledMax {
		return nil, fmt.Errorf("with its repetitions written out the regular expression is longer than %d; use * or + for {n,m}", unrolledMax)
	}
	re, err := regexp.Compile(`\A(?:` + expression + `)\z`)
	if err != nil {
		re, err = regexp.Compile(`\A(?:` + expression + `\E)\z`) // a \Q that is left open quotes all that follows
	}
	if err != nil {
		return nil, err
	}
	return re.MatchString, nil
}

// unrolled is about how many instructions an expression is compiled to.
func unrolled(re *syntax.Regexp) int {
	n := 0
	for _, sub := range re.Sub {
		n += unrolled(sub)
	}
	if re.Op == syntax.OpLiteral {
		return len(re.Rune)
	}
	if re.Op == syntax.OpRepeat {
		return n * max(re.Min, re.Max, 1)
	}
	return n + 1
}
