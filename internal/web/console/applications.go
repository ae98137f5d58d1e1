package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/d2lang/dagro"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

// listApplications returns the stream processing applications, with the lag of each one's group in
// the latest of the session's periodic samples.
func listApplications(s *session, r *http.Request) (any, error) {
	apps, err := streamsadmin.List(r.Context(), s.admin)
	latest := s.history.latest(r.Context())
	type row struct {
		streamsadmin.Summary
		admin.Lag
	}
	rows := make([]row, len(apps))
	for i, a := range apps {
		rows[i] = row{a, streamsadmin.LagIn(latest.Activity, a.Name)}
	}
	return latest.listResult(rows, err)
}

func describeApplication(s *session, r *http.Request) (any, error) {
	app, err := streamsadmin.Load(r.Context(), s.admin, r.FormValue("name"), time.Now())
	if err != nil {
		return nil, err
	}
	// Only the changelogs can fail, which the page does not show.
	lag, _ := streamsadmin.ReadLag(r.Context(), s.admin, app)
	return map[string]any{
		"application": streamsadmin.Describe(r.Context(), s.admin, app), "lag": lag,
		"graph": valueOrError(layOutTopology(app.Topology, lag)), // carries the error, so the rest of the page works
	}, nil
}

// graph is a topology with coordinates in pixels.
type graph struct {
	Width  float64     `json:"width"`
	Height float64     `json:"height"`
	Nodes  []graphNode `json:"nodes"`
	Edges  []graphEdge `json:"edges"`
}

type graphNode struct {
	Kind   string  `json:"kind"` // topic, repartition, subtopology, store, global, dynamic or application
	Name   string  `json:"name"`
	Label  string  `json:"label"`           // the name as it is drawn
	Topic  string  `json:"topic,omitempty"` // that the node links to
	Lag    *int64  `json:"lag"`             // of a sub-topology
	X      float64 `json:"x"`               // of the center
	Y      float64 `json:"y"`
	Width  float64 `json:"width"`
	Height float64 `json:"height"`
}

type graphEdge struct {
	from, to int           // indexes in graph.Nodes
	Lag      *int64        `json:"lag"` // of an edge from a topic
	Points   []dagro.Point `json:"points"`
	Label    dagro.Point   `json:"label"`
}

// graphSizeMax limits the nodes plus edges of a layout. Any group member can publish a topology.
const graphSizeMax = 600

// graphWidthMax is the room for a graph on the screen of a laptop, in pixels.
const graphWidthMax = 1050

// buildGraph returns the nodes and edges of a topology. Only running members publish one. Without it,
// the graph shows the topics that the application has consumed.
func buildGraph(t streamsadmin.Topology, lag streamsadmin.Lag) (g graph) {
	lags := map[string]*int64{}  // by topic
	kinds := map[string]string{} // by topic, such as "repartition"
	var consumed []string
	for _, p := range lag.Partitions {
		if kinds[p.Topic] == "" {
			kinds[p.Topic] = p.Kind
			consumed = append(consumed, p.Topic)
		}
		lags[p.Topic] = addLag(lags[p.Topic], p.Lag)
	}
	indexes := map[graphNode]int{}
	// node and topic add a node unless the graph has it, and return its index.
	node := func(n graphNode) int {
		n.Label = nodeLabel(n, lag.Name)
		if _, ok := indexes[n]; !ok {
			indexes[n] = len(g.Nodes)
			g.Nodes = append(g.Nodes, n)
		}
		return indexes[n]
	}
	topic := func(name string) int {
		if kinds[name] == "repartition" {
			return node(graphNode{Kind: "repartition", Name: name, Topic: name})
		}
		return node(graphNode{Kind: "topic", Name: name, Topic: name})
	}
	// read adds an edge from each topic to the node by, and adds their lags to that node.
	read := func(by int, topics []string) {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(topics))) {
			g.Edges = append(g.Edges, graphEdge{from: topic(name), to: by, Lag: lags[name]})
			g.Nodes[by].Lag = addLag(g.Nodes[by].Lag, lags[name])
		}
	}
	if len(t.Subtopologies) == 0 {
		read(node(graphNode{Kind: "application", Name: lag.Name}), consumed)
	}
	for _, sub := range t.Subtopologies {
		self := node(graphNode{Kind: "subtopology", Name: fmt.Sprint("Sub-topology ", sub.ID)})
		read(self, sub.Reads)
		for _, name := range sub.Writes {
			g.Edges = append(g.Edges, graphEdge{from: self, to: topic(name)})
		}
		for _, s := range sub.Stores {
			g.Edges = append(g.Edges, graphEdge{
				from: self,
				to:   node(graphNode{Kind: "store", Name: s.Store, Topic: s.Topic}),
			})
		}
		if sub.DynamicSink {
			g.Edges = append(g.Edges, graphEdge{
				from: self,
				to:   node(graphNode{Kind: "dynamic", Name: "chosen per record"}),
			})
		}
	}
	for _, s := range t.GlobalTables {
		g.Edges = append(g.Edges, graphEdge{from: topic(s.Topic), to: node(graphNode{Kind: "global", Name: s.Store})})
	}
	return g
}

// nodeLabel shortens a node's name, first by the parts that all repartition topics have in common.
func nodeLabel(n graphNode, application string) string {
	label := n.Name
	if n.Kind == "repartition" {
		label = strings.TrimSuffix(strings.TrimPrefix(label, application+"-"), "-repartition")
	}
	const kept = 20 // characters at each end
	if runes := []rune(label); len(runes) > 2*kept+1 {
		return string(runes[:kept]) + "…" + string(runes[len(runes)-kept:])
	}
	return label
}

// addLag returns the sum of the known values, or nil if there is none.
func addLag(a, b *int64) *int64 {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return new(*a + *b)
}

func layOutTopology(t streamsadmin.Topology, lag streamsadmin.Lag) (graph, error) {
	g := buildGraph(t, lag)
	if len(g.Nodes)+len(g.Edges) > graphSizeMax {
		return graph{}, fmt.Errorf("the topology is too large to draw: it has %d nodes and %d edges",
			len(g.Nodes), len(g.Edges))
	}
	// dagro lays out a directed graph in layers, from left to right if that fits. Distances are in pixels.
	in := dagro.DefaultLayoutInput()
	in.RankDir = "LR"
	in.RankSep = 36
	in.NodeSep = 24
	in.MarginX = 8
	in.MarginY = 8
	for i, n := range g.Nodes {
		// A node is as wide as its padding and its label, or the caption above that.
		in.Nodes = append(in.Nodes, dagro.LayoutNode{
			ID:     fmt.Sprint("n", i),
			Parent: -1, // not nested in another node
			Width:  24 + 7.5*float64(max(len(n.Label), 15)),
			Height: 54,
		})
	}
	for i, e := range g.Edges {
		edge := dagro.NewLayoutEdge(e.from, e.to)
		edge.Name = fmt.Sprint("e", i)
		edge.HasName = true
		if e.Lag != nil { // reserves room for a centered label with the lag
			edge.Width = 64
			edge.Height = 22
			edge.LabelPos = "c"
		}
		in.Edges = append(in.Edges, edge)
	}
	var out dagro.LayoutOutput
	err := dagro.LayoutTyped(&in, &out)
	if err == nil && out.Width > graphWidthMax {
		in.RankDir = "TB"
		var downwards dagro.LayoutOutput
		err = dagro.LayoutTyped(&in, &downwards)
		if downwards.Width < out.Width {
			out = downwards
		}
	}
	if err != nil {
		return graph{}, fmt.Errorf("cannot lay out the topology: %w", err)
	}
	g.Width, g.Height = out.Width, out.Height
	for i, at := range out.Nodes {
		n := &g.Nodes[i]
		n.X = at.X
		n.Y = at.Y
		n.Width = at.Width
		n.Height = at.Height
	}
	for i, at := range out.Edges {
		g.Edges[i].Points = at.Points
		g.Edges[i].Label = dagro.Point{X: at.X, Y: at.Y}
	}
	return g, nil
}
