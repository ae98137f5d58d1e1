package plan

// repartitionDepth computes taskrunner.Plan.RepartitionDepth.
func (g *flowGraph) repartitionDepth() (deepest int) {
	// Such an operator delays its results by a grace period and by the watermark, so a commit hardly matters.
	const held = -1
	depths := make(map[*Node]int)
	var depthOf func(*Node) int // of the longest path to a node on which no operator waits for windows to close
	depthOf = func(n *Node) int {
		if depth, ok := depths[n]; ok {
			return depth
		}
		depth := held
		if n.Kind == SourceNode && !n.HasInternalTopic {
			depth = 0
		}
		for _, from := range g.predecessors(n) {
			depth = max(depth, depthOf(from))
		}
		switch {
		case n.timing().HoldsUntilWindowCloses:
			depth = held
		case depth != held && n.Kind == SourceNode && n.HasInternalTopic:
			depth++
		}
		depths[n] = depth
		return depth
	}
	for _, n := range g.nodes {
		if len(g.successors(n)) == 0 {
			deepest = max(deepest, depthOf(n))
		}
	}
	return deepest
}
