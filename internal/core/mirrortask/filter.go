// Package mirrortask holds the decisions of a mirror's task, which copies topics, configs and group
// offsets from another cluster, the source. It decides what to copy, whether a promotion (making
// the copies writable) would lose or repeat anything, and what has changed in the source after one.
// Package node/mirror reads both clusters and acts.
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
		compiled.Longest() // so that a match of the whole name wins over a shorter one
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
