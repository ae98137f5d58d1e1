package access

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/core/metadata/tree"
)

// Index is an immutable set of ACLs. The zero value is empty. Two indexes that compare equal
// have the same ACLs.
//
// It is a radix tree of resource names for each resource type. One walk along a name visits the
// ACLs of all its prefixes and of the name itself, so the cost of a decision depends on the length
// of the name and hardly on the number of ACLs. Add and Remove copy only the nodes on that path,
// and O(log n) of the ACLs of one name.
type Index struct {
	roots [User + 1]*node // by resource type, of which User is the highest
}

// node holds the ACLs whose name is the concatenation of the labels from the root to the node. The
// root's label is empty.
type node struct {
	label             string
	literal, prefixed entries
	initials          string // the first byte of each child's label, in ascending order
	children          []*node
}

// entry is an ACL with its parsed host.
type entry struct {
	ACL
	hosts netip.Prefix
}

// entries holds the ACLs of one resource pattern, in the order of Compare and therefore by principal.
type entries = tree.Map[entryKey, *entry]

// entryKey has the fields in which the ACLs of one resource pattern differ.
type entryKey struct {
	principal, host string
	operation       Operation
	permission      Permission
}

func keyOf(a ACL) entryKey { return entryKey{a.Principal, a.Host, a.Operation, a.Permission} }

func compareKeys(a, b entryKey) int {
	if order := strings.Compare(a.principal, b.principal); order != 0 {
		return order
	}
	return cmp.Or(strings.Compare(a.host, b.host),
		cmp.Compare(a.operation, b.operation), cmp.Compare(a.permission, b.permission))
}

// Add returns an index that also contains a, whose resource type must be known.
func (ix Index) Add(a ACL) Index {
	return ix.update(a, func(list entries) entries {
		if tree.Len(list) == 0 {
			list = tree.New[entryKey, *entry](compareKeys)
		}
		return tree.Set(list, keyOf(a), &entry{a, ParseHost(a.Host)})
	})
}

// Remove returns an index that does not contain a, whose resource type must be known.
func (ix Index) Remove(a ACL) Index {
	return ix.update(a, func(list entries) entries { return tree.Remove(list, keyOf(a)) })
}

// update replaces the list to which a belongs with the result of change.
func (ix Index) update(a ACL, change func(entries) entries) Index {
	root := ix.roots[a.Resource]
	if root == nil {
		root = new(node)
	}
	ix.roots[a.Resource] = root.update(a.Name, func(n *node) {
		list := &n.literal
		if a.Pattern == Prefixed {
			list = &n.prefixed
		}
		*list = change(*list)
	})
	return ix
}

// update returns a copy of n in which change has modified a copy of the descendant at path. It
// creates that descendant if necessary, and removes the nodes that are no longer needed.
func (n *node) update(path string, change func(*node)) *node {
	next := *n
	if path == "" {
		change(&next)
		return &next
	}
	i, found := slices.BinarySearch([]byte(n.initials), path[0])
	child := &node{label: path}
	// The children from i to end are replaced: the one that shares a first byte with path, or none.
	end := i
	if found {
		child, end = n.children[i].split(path), i+1
	}
	var initial string
	var replacement []*node
	child = child.update(path[len(child.label):], change).compact()
	if child != nil {
		initial, replacement = child.label[:1], []*node{child}
	}
	next.initials = n.initials[:i] + initial + n.initials[end:]
	next.children = slices.Concat(n.children[:i], replacement, n.children[end:])
	return &next
}

// split returns a node that is equivalent to n and whose label is a prefix of path.
func (n *node) split(path string) *node {
	shared := 0
	for shared < min(len(n.label), len(path)) && n.label[shared] == path[shared] {
		shared++
	}
	if shared == len(n.label) {
		return n
	}
	lower := *n
	lower.label = n.label[shared:]
	return &node{label: n.label[:shared], initials: lower.label[:1], children: []*node{&lower}}
}

// compact returns nil for an empty leaf, and merges an empty node with its only child.
func (n *node) compact() *node {
	switch {
	case tree.Len(n.literal)+tree.Len(n.prefixed) > 0 || len(n.children) > 1:
		return n
	case len(n.children) == 0:
		return nil
	}
	merged := *n.children[0]
	merged.label = n.label + merged.label
	return &merged
}

// child returns the child whose label is a prefix of path, or nil, and the rest of path. path must
// not be empty.
func (n *node) child(path string) (*node, string) {
	if i := strings.IndexByte(n.initials, path[0]); i >= 0 {
		if rest, ok := strings.CutPrefix(path, n.children[i].label); ok {
			return n.children[i], rest
		}
	}
	return nil, ""
}

// find returns the descendant at path, or nil. n may be nil.
func (n *node) find(path string) *node {
	for n != nil && path != "" {
		n, path = n.child(path)
	}
	return n
}

// applicable iterates over the lists of ACLs that apply to a resource, from the least to the most
// specific pattern. A list may be empty.
func (ix *Index) applicable(r Resource, name string) iter.Seq[entries] {
	return func(yield func(entries) bool) {
		n := ix.roots[r]
		// A literal ACL with the name "*" applies to every resource of the type.
		if wildcard := n.find(Wildcard); wildcard != nil && !yield(wildcard.literal) {
			return
		}
		rest := name // the part of the name below n
		for n != nil {
			if !yield(n.prefixed) {
				return
			}
			if rest == "" {
				yield(n.literal)
				return
			}
			n, rest = n.child(rest)
		}
	}
}

// walk yields the entries of n and its descendants in the order of Compare, or only those of principal
// if that is not nil. n may be nil.
func (n *node) walk(principal *string, yield func(*entry) bool) bool {
	if n == nil {
		return true
	}
	var first entryKey
	if principal != nil {
		first.principal = *principal
	}
	for _, list := range [...]entries{n.literal, n.prefixed} {
		for _, e := range tree.From(list, first) {
			if principal != nil && e.Principal != *principal {
				break
			}
			if !yield(e) {
				return false
			}
		}
	}
	for _, child := range n.children {
		if !child.walk(principal, yield) {
			return false
		}
	}
	return true
}

// Select returns the ACLs that f matches, in the order of Compare.
func (ix *Index) Select(f Filter) (acls []ACL) {
	add := func(e *entry) bool {
		if f.Matches(e.ACL) {
			acls = append(acls, e.ACL)
		}
		return true
	}
	for _, n := range ix.roots {
		// A Match filter also selects prefixed and wildcard ACLs, which are in other nodes.
		if f.Name == nil || f.Pattern == Match {
			n.walk(f.Principal, add)
		} else {
			n = n.find(*f.Name)
			if n != nil {
				// Without its children, the node yields only the ACLs with exactly that name.
				(&node{literal: n.literal, prefixed: n.prefixed}).walk(f.Principal, add)
			}
		}
	}
	return acls
}
