package jsonvalidate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/dlclark/regexp2/v2"
)

// The calls of spend take steps from the budget of the validation, and report whether any are left.
// Their factors and divisors are rough weights of the work, such as the bytes that make one step.

// checkAssertion checks a keyword that has no subschema. It ignores unknown ones.
func (v *validation) checkAssertion(n *node, keyword string, argument *node, value any) *violation {
	switch keyword {
	case "type":
		return v.checkType(argument, value)
	case "const":
		return v.checkAmong([]*node{argument}, value)
	case "enum":
		return v.checkAmong(argument.items, value)
	}
	switch value := value.(type) {
	case json.Number:
		return v.checkNumber(n, keyword, value)
	case string:
		if (keyword == "minLength" || keyword == "maxLength") && v.spend(len(value)/32) {
			return v.checkCount(n, keyword, utf8.RuneCountInString(value))
		}
		if keyword == "pattern" && !v.matches(argument.text(), value) {
			return violated("does not match the pattern %.80q", argument.text())
		}
	case []any:
		if keyword == "minItems" || keyword == "maxItems" {
			return v.checkCount(n, keyword, len(value))
		}
		if keyword == "uniqueItems" && argument.isTrue() {
			return v.checkUnique(value)
		}
	case map[string]any:
		if keyword == "minProperties" || keyword == "maxProperties" {
			return v.checkCount(n, keyword, len(value))
		}
		if keyword == "required" {
			return v.checkRequired(argument, value)
		}
	}
	return nil
}

func typeOf(value any) string {
	switch value.(type) {
	case nil:
		return "null"
	case bool:
		return "boolean"
	case json.Number:
		return "number"
	case string:
		return "string"
	case []any:
		return "array"
	}
	return "object"
}

func (v *validation) checkType(types *node, value any) *violation {
	v.spend(len(types.items))
	allows := func(name string) bool {
		return types.text() == name || slices.ContainsFunc(types.items, func(n *node) bool { return n.text() == name })
	}
	if allows(typeOf(value)) {
		return nil
	}
	if number, ok := value.(json.Number); ok && allows("integer") && v.isInteger(number) {
		return nil
	}
	names := []string{types.text()}
	if types.items != nil {
		names = nil
	}
	for _, item := range types.items {
		names = append(names, item.text())
	}
	return violated("has the type %s instead of %.80s", typeOf(value), strings.Join(names, " or "))
}

// plainNumberBytesMax is the size up to which numbers are tested without their exact values.
const plainNumberBytesMax = 24

func (v *validation) isInteger(number json.Number) bool {
	hasOnlyDigits := len(number) <= plainNumberBytesMax && !strings.ContainsAny(string(number), ".eE")
	return hasOnlyDigits || v.exact(number).IsInt()
}

// compareNumbers needs the exact values only if the nearest floats are equal. Rounding keeps an order.
func (v *validation) compareNumbers(a, b json.Number) int {
	if a == b {
		return 0
	}
	if max(len(a), len(b)) <= plainNumberBytesMax {
		x, errX := a.Float64()
		y, errY := b.Float64()
		if errX == nil && errY == nil && x != y {
			return cmp.Compare(x, y)
		}
	}
	return v.exact(a).Cmp(v.exact(b))
}

func (v *validation) checkAmong(allowed []*node, value any) *violation {
	var isSame func(candidate *node) bool
	if text, ok := value.(string); ok {
		isSame = func(candidate *node) bool { return v.spend(1+len(text)/64) && candidate.value == value }
	} else {
		text := string(v.appendCanonical(nil, value))
		isSame = func(candidate *node) bool {
			return v.spend(1) && string(v.appendCanonical(nil, candidate.value)) == text
		}
	}
	if slices.ContainsFunc(allowed, isSame) {
		return nil
	}
	return violated("is not among the allowed values")
}

func (v *validation) checkUnique(items []any) *violation {
	seen := make(map[string]bool, len(items))
	for _, item := range items {
		text := string(v.appendCanonical(nil, item))
		if seen[text] {
			return violated("has equal items")
		}
		seen[text] = true
	}
	return nil
}

// appendCanonical appends a text that is the same for equal values, such as 1 and 1.0.
func (v *validation) appendCanonical(dst []byte, value any) []byte {
	if !v.spend(1) {
		return dst
	}
	switch value := value.(type) {
	case json.Number:
		dst = append(dst, v.exact(value).String()...)
	case string:
		v.spend(len(value) / 16)
		dst = strconv.AppendQuote(dst, value)
	case []any:
		dst = append(dst, '[')
		for _, item := range value {
			dst = v.appendCanonical(dst, item)
		}
	case map[string]any:
		dst = append(dst, '{')
		for _, name := range slices.Sorted(maps.Keys(value)) {
			dst = v.appendCanonical(dst, name)
			dst = v.appendCanonical(dst, value[name])
		}
	default:
		dst = fmt.Append(dst, value)
	}
	return append(dst, ';')
}

// exact returns the value of a number. It fails the validation if that would be huge.
func (v *validation) exact(number json.Number) *big.Rat {
	_, exponent, _ := strings.Cut(strings.ToLower(string(number)), "e")
	const numberBytesMax, exponentDigitsMax = 1000, 3
	if len(number) > numberBytesMax || len(strings.TrimLeft(exponent, "+-0")) > exponentDigitsMax {
		v.abort(fmt.Errorf("the number %.40s has too many digits", number))
	}
	r := new(big.Rat)
	if v.spend(2 + len(number)/8 + 20*len(exponent)) {
		r.SetString(string(number))
	}
	return r
}

// checkCount checks a keyword whose name starts with min or max, if n has it.
func (v *validation) checkCount(n *node, keyword string, count int) *violation {
	if n.get(keyword) == nil {
		return nil
	}
	isLower := strings.HasPrefix(keyword, "min")
	return v.checkLimit(n, keyword, json.Number(strconv.Itoa(count)), isLower, false /* isExclusive */)
}

func (v *validation) checkNumber(n *node, keyword string, number json.Number) *violation {
	switch keyword {
	case "minimum": // draft 4 makes it exclusive with a boolean
		return v.checkLimit(n, keyword, number, true /* isLower */, n.get("exclusiveMinimum").isTrue())
	case "maximum":
		return v.checkLimit(n, keyword, number, false /* isLower */, n.get("exclusiveMaximum").isTrue())
	case "exclusiveMinimum", "exclusiveMaximum":
		return v.checkLimit(n, keyword, number, keyword == "exclusiveMinimum", true /* isExclusive */)
	case "multipleOf":
		factor, ok := n.get(keyword).value.(json.Number)
		if !ok {
			return nil
		}
		if divisor := v.exact(factor); divisor.Sign() != 0 && !new(big.Rat).Quo(v.exact(number), divisor).IsInt() {
			return violated("is not a multiple of %.40s", factor)
		}
	}
	return nil
}

func (v *validation) checkLimit(n *node, keyword string, number json.Number, isLower, isExclusive bool) *violation {
	limit, ok := n.get(keyword).value.(json.Number)
	if !ok {
		return nil
	}
	excess := v.compareNumbers(number, limit)
	if isLower {
		excess = -excess
	}
	if excess > 0 || (excess == 0 && isExclusive) {
		return violated("has %.40s where %s is %.40s", number, keyword, limit)
	}
	return nil
}

func (v *validation) matches(pattern, text string) bool {
	if !v.spend(1 + len(pattern)/32) {
		return false
	}
	p := v.set.patterns.get(pattern)
	if p.err != nil {
		v.abort(fmt.Errorf("the pattern %.80q of its schema is not supported: %w", pattern, p.err))
		return false
	}
	if p.backtracking != nil {
		return v.matchesWithBacktracking(p.backtracking, text)
	}
	return v.spend(p.size*len(text)/16) && p.compiled.MatchString(text)
}

const (
	// backtrackingTimeMax limits one match of a pattern that needs backtracking, and all of them in a
	// document. Their steps cannot be counted.
	backtrackingTimeMax = 250 * time.Millisecond
	// backtrackingSize is what such a pattern counts toward patternsSizeMax, and the limit of its length.
	backtrackingSize = 2000
	// backtrackingGroupsMax limits its groups. Compiling nested ones takes cubic time, and has no timeout.
	backtrackingGroupsMax = 64
)

func (v *validation) matchesWithBacktracking(pattern *regexp2.Regexp, text string) bool {
	start := time.Now()
	isMatch, err := pattern.MatchString(text)
	v.backtracked += time.Since(start)
	if err != nil || v.backtracked > backtrackingTimeMax {
		v.abort(errTooComplex)
	}
	return isMatch
}

// patterns compiles the regular expressions of a schema when they are first needed.
type patterns struct {
	mu struct {
		sync.Mutex
		byText map[string]compiledPattern
		size   int
	}
}

type compiledPattern struct {
	compiled     *regexp.Regexp
	backtracking *regexp2.Regexp // instead of compiled, for a look-around or a back reference
	size         int             // instructions
	err          error
}

// patternsSizeMax limits the instructions of all patterns of a schema.
const patternsSizeMax = 100_000

func (p *patterns) get(text string) compiledPattern {
	p.mu.Lock()
	defer p.mu.Unlock()
	found, ok := p.mu.byText[text]
	if ok {
		return found
	}
	if p.mu.byText == nil {
		p.mu.byText = map[string]compiledPattern{}
	}
	found = compilePattern(text, patternsSizeMax-p.mu.size)
	p.mu.size += found.size
	p.mu.byText[text] = found
	return found
}

func compilePattern(text string, sizeMax int) compiledPattern {
	parsed, err := syntax.Parse(withGoEscapes(text), syntax.Perl)
	isSmall := len(text) <= backtrackingSize && strings.Count(text, "(") <= backtrackingGroupsMax
	if err != nil && isSmall && backtrackingSize <= sizeMax {
		return compileWithBacktracking(text)
	}
	if err != nil {
		return compiledPattern{err: err}
	}
	size := sizeOf(parsed)
	if size > sizeMax {
		return compiledPattern{err: &syntax.Error{Code: syntax.ErrLarge}}
	}
	compiled, err := regexp.Compile(withGoEscapes(text))
	return compiledPattern{compiled: compiled, size: size, err: err}
}

func compileWithBacktracking(text string) compiledPattern {
	compiled, err := regexp2.Compile(text, regexp2.ECMAScript|regexp2.Unicode)
	if err != nil { // the Unicode syntax forbids needless escapes, which many patterns have
		compiled, err = regexp2.Compile(text, regexp2.ECMAScript)
	}
	if err != nil {
		return compiledPattern{err: err}
	}
	compiled.MatchTimeout = backtrackingTimeMax
	return compiledPattern{backtracking: compiled, size: backtrackingSize}
}

// sizeOf estimates the instructions of a regular expression without compiling it.
func sizeOf(r *syntax.Regexp) int {
	size := 1
	if r.Op == syntax.OpLiteral {
		size = len(r.Rune)
	}
	for _, sub := range r.Sub {
		size += sizeOf(sub) * max(r.Min, r.Max, 1) // x{min,max} is compiled to copies of x
	}
	return size
}

// withGoEscapes replaces JavaScript's \u00e9 with \x{00e9}.
func withGoEscapes(pattern string) string {
	var out strings.Builder
	for {
		before, after, found := strings.Cut(pattern, `\`)
		out.WriteString(before)
		if !found {
			return out.String()
		}
		size := min(len(after), 1) // of the escape after its backslash, which may end the pattern
		if strings.HasPrefix(after, "u") && len(after) >= len("u00e9") {
			size = len("u00e9")
			out.WriteString(`\x{` + after[1:size] + "}")
		} else {
			out.WriteString(`\` + after[:size])
		}
		pattern = after[size:]
	}
}
