package api

import "slices"

// A request can name the same group, partition or resource many times. Each repetition costs the
// client a few bytes, while its entry in the response can take megabytes. Handlers that describe
// such state therefore drop repetitions first, which bounds a response by the size of the request
// plus the size of the state.

// set holds the values that a request has named so far.
type set[T comparable] map[T]struct{}

// add inserts v and reports whether it is new.
func (s set[T]) add(v T) bool {
	_, found := s[v]
	s[v] = struct{}{}
	return !found
}

// distinct removes repeated values from list in place and keeps the order of the others.
func distinct[T comparable](list []T) []T {
	seen := set[T]{}
	return slices.DeleteFunc(list, func(v T) bool { return !seen.add(v) })
}

// requested holds, for each owner such as a topic, the items that a request has named so far, such
// as partitions.
type requested[Owner, Item comparable] map[Owner]set[Item]

// dropRepeats removes from *items, in place, the items that the request has already named for the
// owner. It reports whether the whole entry is a repetition: the owner was named before and no item
// is left.
func (r requested[Owner, Item]) dropRepeats(owner Owner, items *[]Item) (repeated bool) {
	seen, found := r[owner]
	if !found {
		seen = set[Item]{}
		r[owner] = seen
	}
	*items = slices.DeleteFunc(*items, func(item Item) bool { return !seen.add(item) })
	return found && len(*items) == 0
}

// filter keeps the elements for which keep returns true, in place. Unlike the predicate of
// slices.DeleteFunc, keep may modify the element.
func filter[T any](list []T, keep func(*T) bool) []T {
	kept := list[:0]
	for i := range list {
		if keep(&list[i]) {
			kept = append(kept, list[i])
		}
	}
	return kept
}
