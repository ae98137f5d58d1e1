package streams

import (
	"slices"

	"github.com/moldau/moldau"
)

// upstreamGrace returns the longest grace period of the windows that reach n, and how long those
// windows stay open (node.openFor). grace is noWindows if there are none, and neverCloses if any
// never closes. Only the node of a windowed aggregation has a grace of its own.
func (n *node) upstreamGrace() (grace, open moldau.Timestamp) {
	// Sessions and sliding windows include their end, so they close one millisecond later.
	if n.aggregatesWindows() && n.hasInclusiveEnd {
		return *n.windowGrace + 1, n.openFor + 1
	}
	if n.aggregatesWindows() {
		return *n.windowGrace, n.openFor
	}
	grace = noWindows
	for _, from := range n.parents {
		g, o := from.upstreamGrace()
		if g == neverCloses {
			return g, 0
		}
		grace = max(grace, g)
		open = max(open, o)
	}
	return grace, open
}

// timeUntilClosed returns the time from ts until the windows that reach n and contain ts have all
// closed. No window that starts after ts is closed by then.
func (n *node) timeUntilClosed(ts moldau.Timestamp) (d moldau.Timestamp) {
	if n.windowsFrom != nil {
		return n.windowsFrom.timeUntilClosed(ts)
	}
	if w := n.zonedWindows; w != nil { // a time zone or the calendar makes their lengths vary
		return w.boundaryAfter(ts, w.size) + w.grace - ts
	}
	if n.aggregatesWindows() {
		_, d = n.upstreamGrace()
		return d
	}
	for _, from := range n.parentsWithoutDetours() {
		d = max(d, from.timeUntilClosed(ts))
	}
	return d
}

// delaysWindows reports whether any operator from the windowed aggregation to n holds results until
// a later record arrives.
func (n *node) delaysWindows() bool {
	return n.maxOutputDelay > 0 || (!n.aggregatesWindows() && slices.ContainsFunc(n.parents, (*node).delaysWindows))
}

// mayReorderWindows reports whether a window's updates can reach n after later updates have closed
// it, because they were delayed or arrive by several paths.
func (n *node) mayReorderWindows() bool {
	if n.aggregatesWindows() {
		return false
	}
	reordersItself := n.maxOutputDelay > 0 || len(n.parents) > 1
	return reordersItself || slices.ContainsFunc(n.parents, (*node).mayReorderWindows)
}
