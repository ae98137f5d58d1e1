// Package mirrortask holds the decisions of a mirror's task: which topics, configs and group offsets to
// copy, whether a promotion would lose or repeat anything, and what the source has done since. Package
// node/mirror reads both clusters and acts (ADR 0073).
package mirrortask

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Filter selects names. The zero Filter selects none.
type Filter struct{ included, excluded []*regexp.Regexp }

// NewFilter compiles regular expressions for whole names. One that starts with "!" excludes names.
func NewFilter(patterns []string) (Filter, error) {
	var f Filter
	for _, pattern := range patterns {
		expression, excludes := strings.CutPrefix(pattern, "!")
		compiled, err := regexp.Compile(expression)
		if err != nil {
			return Filter{}, fmt.Errorf("the pattern %q is invalid: %w", expression, err)
		}
		compiled.Longest()
		if excludes {
			f.excluded = append(f.excluded, compiled)
		} else {
			f.included = append(f.included, compiled)
		}
	}
	return f, nil
}

// Matches reports whether f selects the name.
func (f Filter) Matches(name string) bool {
	matches := func(r *regexp.Regexp) bool { return slices.Equal(r.FindStringIndex(name), []int{0, len(name)}) }
	return slices.ContainsFunc(f.included, matches) && !slices.ContainsFunc(f.excluded, matches)
}
