package group

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newStreamsTopology(c *command.CLI) *cobra.Command {
	var dot, mermaid bool
	cmd := &cobra.Command{
		Use:   "topology APPLICATION",
		Short: "Show the topology of a running application",
		Long: `Show the source topics, state stores and sink topics of each sub-topology of an
application. Each store is listed with its changelog.

The topology is reported by the application's instances, so at least one must be
running. Kafka Streams instances report only their source topics, unless they have
group.protocol=streams. The brokers then keep the whole topology.

Use --dot or --mermaid to print a Graphviz or Mermaid diagram.`,
		Example: `  moldau streams topology wordcount
  moldau streams topology wordcount --dot | dot -Tsvg >wordcount.svg
  moldau streams topology wordcount --mermaid >wordcount.mmd
  moldau streams topology wordcount -o json`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: withApplication(c, func(_ context.Context, _ *command.Client, a *streamsadmin.Application) error {
			switch t := a.Topology; {
			case len(t.Subtopologies) > 0 && dot:
				return c.Print(t, func(w io.Writer) { writeDiagram(w, t, &dotSyntax) })
			case len(t.Subtopologies) > 0 && mermaid:
				return c.Print(t, func(w io.Writer) { writeDiagram(w, t, &mermaidSyntax) })
			case len(t.Subtopologies) > 0:
				return c.Print(t, func(w io.Writer) { writeTopology(w, t) })
			case len(a.Group.Members) == 0:
				return &admin.Error{
					Message: fmt.Sprintf("application %s is not running, so its topology is unavailable", a.Group.Name),
					Hint: "start an instance, or inspect its offsets and topics with: " +
						"moldau streams describe " + humanize.ShellWord(a.Group.Name),
				}
			}
			return &admin.Error{
				Message: fmt.Sprintf("the topology of %s is unavailable during a rebalance (state %s)",
					a.Group.Name, a.Group.State),
				Hint: "retry in a moment",
			}
		}),
	}
	cmd.Flags().BoolVar(&dot, "dot", false, "print a Graphviz diagram")
	cmd.Flags().BoolVar(&mermaid, "mermaid", false, "print a Mermaid diagram")
	cmd.MarkFlagsMutuallyExclusive("dot", "mermaid")
	return cmd
}

func writeTopology(w io.Writer, t streamsadmin.Topology) {
	for _, sub := range t.Subtopologies {
		fmt.Fprintln(w, "sub-topology", sub.ID)
		for _, topic := range sub.Reads {
			fmt.Fprintln(w, "  reads ", topic)
		}
		for _, s := range sub.Stores {
			fmt.Fprintln(w, "  store ", s)
		}
		for _, topic := range sub.Writes {
			fmt.Fprintln(w, "  writes", topic)
		}
		if sub.DynamicSink {
			fmt.Fprintln(w, "  writes", dynamicSinkLabel)
		}
	}
	for _, s := range t.GlobalTables {
		fmt.Fprintf(w, "global table\n  store  %s\n", s)
	}
}

// dynamicSinkLabel is shown in place of sink topics that are chosen per record.
const dynamicSinkLabel = "a topic chosen for each record"

// diagramSyntax holds the format strings of a diagram language. Node formats take an ID and a
// label, and edge formats take two IDs.
type diagramSyntax struct {
	begin, end        string
	sub, topic, store string
	flowEdge          string // direction of the record flow
	storeEdge         string // from a sub-topology to its store
	changelogEdge     string // from a store to its changelog
}

var (
	dotSyntax = diagramSyntax{
		begin:         "digraph topology {\n  rankdir=LR\n",
		sub:           "  %s [label=\"%s\" shape=box]\n",
		topic:         "  %s [label=\"%s\" shape=ellipse]\n",
		store:         "  %s [label=\"%s\" shape=cylinder]\n",
		flowEdge:      "  %s -> %s\n",
		storeEdge:     "  %s -> %s [dir=none]\n",
		changelogEdge: "  %s -> %s [style=dashed]\n",
		end:           "}\n",
	}
	mermaidSyntax = diagramSyntax{
		begin:         "flowchart LR\n",
		sub:           "  %s[\"%s\"]\n",
		topic:         "  %s([\"%s\"])\n",
		store:         "  %s[(\"%s\")]\n",
		flowEdge:      "  %s --> %s\n",
		storeEdge:     "  %s --- %s\n",
		changelogEdge: "  %s -.-> %s\n",
	}
)

// writeDiagram writes t as a diagram. Each node is declared before its first edge.
func writeDiagram(w io.Writer, t streamsadmin.Topology, syntax *diagramSyntax) {
	ids := make(map[string]string)
	node := func(format, name string) string {
		id, known := ids[format+name]
		if !known {
			id = fmt.Sprint("n", len(ids))
			ids[format+name] = id
			fmt.Fprintf(w, format, id, strings.ReplaceAll(name, `"`, "'"))
		}
		return id
	}
	fmt.Fprint(w, syntax.begin)
	for _, sub := range t.Subtopologies {
		subNode := node(syntax.sub, fmt.Sprint("Sub-topology ", sub.ID))
		for _, name := range sub.Reads {
			fmt.Fprintf(w, syntax.flowEdge, node(syntax.topic, name), subNode)
		}
		for _, s := range sub.Stores {
			fmt.Fprintf(w, syntax.storeEdge, subNode, node(syntax.store, s.Store))
			if s.Topic != "" { // the store's changelog
				fmt.Fprintf(w, syntax.changelogEdge, node(syntax.store, s.Store), node(syntax.topic, s.Topic))
			}
		}
		for _, name := range sub.Writes {
			fmt.Fprintf(w, syntax.flowEdge, subNode, node(syntax.topic, name))
		}
		if sub.DynamicSink {
			fmt.Fprintf(w, syntax.flowEdge, subNode, node(syntax.topic, dynamicSinkLabel))
		}
	}
	for _, s := range t.GlobalTables {
		fmt.Fprintf(w, syntax.flowEdge, node(syntax.topic, s.Topic), node(syntax.store, s.Store))
	}
	fmt.Fprint(w, syntax.end)
}
