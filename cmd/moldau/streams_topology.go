package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// topology is what the members of an application tell of theirs, and what `streams topology` shows.
type topology struct {
	Subtopologies []subtopology `json:"subtopologies"`
	GlobalTables  []storeInfo   `json:"globalTables,omitempty"`
}

// subtopology is what is processed in one place, for each partition.
type subtopology struct {
	ID          int         `json:"id"`
	Reads       []string    `json:"reads"`
	Stores      []storeInfo `json:"stores,omitempty"`
	Writes      []string    `json:"writes,omitempty"`
	DynamicSink bool        `json:"chooses,omitempty"` // further topics, one for each record
}

// storeInfo is a store with its changelog, or a global table with the topic that it is.
type storeInfo struct {
	Store string `json:"store"`
	Topic string `json:"topic,omitempty"`
}

func newStreamsTopology(c *cli) *cobra.Command {
	var dot, mermaid bool
	cmd := &cobra.Command{
		Use:   "topology APPLICATION",
		Short: "Show what each part of a running application reads, keeps and writes",
		Long: `Show what each part of a running application reads, keeps and writes.

A sub-topology is what is processed in one place; topics lie between one and the next. A store is shown with the
changelog from which it is restored. Only the application's processes know all that, so one has to run. Those of
Kafka Streams tell what each sub-topology reads, and no more.

With --dot it is a diagram for Graphviz, and with --mermaid one that Markdown shows at many places.`,
		Example: `  moldau streams topology wordcount
  moldau streams topology wordcount --dot | dot -Tsvg >wordcount.svg
  moldau streams topology wordcount --mermaid >wordcount.mmd
  moldau streams topology wordcount -o json`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: c.withApplication(func(_ context.Context, _ *client, a *application) error {
			switch t := a.topology; {
			case len(t.Subtopologies) > 0 && dot:
				return c.print(t, func(w io.Writer) { t.writeDiagram(w, &dotSyntax) })
			case len(t.Subtopologies) > 0 && mermaid:
				return c.print(t, func(w io.Writer) { t.writeDiagram(w, &mermaidSyntax) })
			case len(t.Subtopologies) > 0:
				return c.print(t, t.write)
			case len(a.group.Members) == 0:
				return &userError{message: fmt.Sprintf("nobody runs %s, and only its processes know the topology", a.group.Name), hint: "start one; what is left of it in the cluster: moldau streams describe " + a.group.Name}
			}
			return &userError{message: fmt.Sprintf("the processes of %s do not tell their topology while they share out their tasks (%s)", a.group.Name, a.group.State), hint: "ask again in a moment"}
		}),
	}
	cmd.Flags().BoolVar(&dot, "dot", false, "draw a diagram for Graphviz")
	cmd.Flags().BoolVar(&mermaid, "mermaid", false, "draw a diagram for Mermaid")
	cmd.MarkFlagsMutuallyExclusive("dot", "mermaid")
	return cmd
}

// addSourceTopic adds a topic to those that a sub-topology reads.
func (t *topology) addSourceTopic(id int, topic string) {
	at, known := slices.BinarySearchFunc(t.Subtopologies, id, func(s subtopology, id int) int { return cmp.Compare(s.ID, id) })
	if !known {
		t.Subtopologies = slices.Insert(t.Subtopologies, at, subtopology{ID: id})
	}
	t.Subtopologies[at].Reads = append(t.Subtopologies[at].Reads, topic)
}

func (t topology) write(w io.Writer) {
	for _, sub := range t.Subtopologies {
		fmt.Fprintln(w, "sub-topology", sub.ID)
		for _, topic := range sub.Reads {
			fmt.Fprintln(w, "  reads ", topic)
		}
		for _, s := range sub.Stores {
			fmt.Fprintln(w, "  keeps ", s)
		}
		for _, topic := range sub.Writes {
			fmt.Fprintln(w, "  writes", topic)
		}
		if sub.DynamicSink {
			fmt.Fprintln(w, "  writes", dynamicSinkLabel)
		}
	}
	for _, s := range t.GlobalTables {
		fmt.Fprintf(w, "global table\n  keeps  %s\n", s)
	}
}

// dynamicSinkLabel stands for the topics that are known only when there is a record for them.
const dynamicSinkLabel = "a topic chosen for each record"

func (s storeInfo) String() string {
	if s.Topic == "" {
		return s.Store
	}
	return s.Store + " (" + s.Topic + ")"
}

// diagramSyntax is how a language for diagrams writes things, by an id and a name, and lines between two ids.
type diagramSyntax struct {
	begin, end        string
	sub, topic, store string
	flowEdge          string // the way of records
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

// writeDiagram writes a diagram: each thing before the first line that leads to it or from it.
func (t topology) writeDiagram(w io.Writer, syntax *diagramSyntax) {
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
			if s.Topic != "" {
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
