package metadata

import "iter"

// tree is a persistent ordered map. set and remove leave the receiver unchanged and return a tree
// that shares all but O(log n) nodes with it. It is a weight-balanced tree (Adams 1992, with the
// parameters (3, 2) proved by Hirai and Yamamoto 2011), so its shape is deterministic and len is
// O(1).
type tree[K, V any] struct {
	compare func(a, b K) int
	root    *node[K, V]
}

type node[K, V any] struct {
	key         K
	value       V
	size        int
	left, right *node[K, V]
}

func (n *node[K, V]) len() int {
	if n == nil {
		return 0
	}
	return n.size
}

func (t tree[K, V]) len() int { return t.root.len() }

func (t tree[K, V]) get(key K) (value V, ok bool) {
	for n := t.root; n != nil; {
		switch c := t.compare(key, n.key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	return value, false
}

// set returns the tree with key bound to value.
func (t tree[K, V]) set(key K, value V) tree[K, V] {
	return tree[K, V]{t.compare, t.insert(t.root, key, value)}
}

func (t tree[K, V]) insert(n *node[K, V], key K, value V) *node[K, V] {
	if n == nil {
		return &node[K, V]{key: key, value: value, size: 1}
	}
	switch c := t.compare(key, n.key); {
	case c < 0:
		return join(t.insert(n.left, key, value), n, n.right)
	case c > 0:
		return join(n.left, n, t.insert(n.right, key, value))
	default:
		return &node[K, V]{key, value, n.size, n.left, n.right}
	}
}

// remove returns the tree without key, or t itself if key is absent.
func (t tree[K, V]) remove(key K) tree[K, V] {
	if _, ok := t.get(key); !ok {
		return t
	}
	return tree[K, V]{t.compare, t.delete(t.root, key)}
}

func (t tree[K, V]) delete(n *node[K, V], key K) *node[K, V] {
	switch c := t.compare(key, n.key); {
	case c < 0:
		return join(t.delete(n.left, key), n, n.right)
	case c > 0:
		return join(n.left, n, t.delete(n.right, key))
	case n.left == nil:
		return n.right
	case n.right == nil:
		return n.left
	default:
		first := n.right
		for first.left != nil {
			first = first.left
		}
		return join(n.left, first, t.delete(n.right, first.key))
	}
}

// join returns a balanced tree of left, mid's entry and right. The subtrees may be out of balance
// with each other by at most one insertion or deletion.
func join[K, V any](left, mid, right *node[K, V]) *node[K, V] {
	// A subtree may weigh delta times as much as its sibling. gamma chooses between a single and a
	// double rotation.
	const delta, gamma = 3, 2
	l, r := left.len()+1, right.len()+1
	switch {
	case r > delta*l:
		if right.left.len()+1 < gamma*(right.right.len()+1) {
			return link(link(left, mid, right.left), right, right.right)
		}
		pivot := right.left
		return link(link(left, mid, pivot.left), pivot, link(pivot.right, right, right.right))
	case l > delta*r:
		if left.right.len()+1 < gamma*(left.left.len()+1) {
			return link(left.left, left, link(left.right, mid, right))
		}
		pivot := left.right
		return link(link(left.left, left, pivot.left), pivot, link(pivot.right, mid, right))
	}
	return link(left, mid, right)
}

// link returns a new node with mid's entry and the two subtrees, without rebalancing.
func link[K, V any](left, mid, right *node[K, V]) *node[K, V] {
	return &node[K, V]{mid.key, mid.value, left.len() + right.len() + 1, left, right}
}

// all walks the entries in ascending order of their keys.
func (t tree[K, V]) all() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.root.walk(yield) }
}

func (n *node[K, V]) walk(yield func(K, V) bool) bool {
	return n == nil || (n.left.walk(yield) && yield(n.key, n.value) && n.right.walk(yield))
}

// from iterates in ascending order over the entries whose key is at least first.
func (t tree[K, V]) from(first K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.walkFrom(t.root, first, yield) }
}

func (t tree[K, V]) walkFrom(n *node[K, V], first K, yield func(K, V) bool) bool {
	switch {
	case n == nil:
		return true
	case t.compare(n.key, first) < 0:
		return t.walkFrom(n.right, first, yield)
	default:
		return t.walkFrom(n.left, first, yield) && yield(n.key, n.value) && n.right.walk(yield)
	}
}
