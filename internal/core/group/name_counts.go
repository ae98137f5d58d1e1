package group

import (
	"maps"
	"slices"
)

// nameCounts has the number of members that use each name, such as a topic. A join or a departure would
// otherwise have to visit all members.
type nameCounts map[string]int

// add changes the count of each name by delta.
func (c nameCounts) add(delta int, names ...string) {
	for _, name := range names {
		c[name] += delta
		if c[name] == 0 {
			delete(c, name)
		}
	}
}

func (c nameCounts) sorted() []string { return slices.Sorted(maps.Keys(c)) }
