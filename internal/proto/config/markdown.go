package config

import (
	"bufio"
	"fmt"
	"io"
	"strings"
)

// WriteMarkdown writes the reference documentation of all listed keys as Markdown tables, one per
// scope, sorted by name. The output is deterministic.
func WriteMarkdown(w io.Writer) error {
	b := bufio.NewWriter(w)
	fmt.Fprint(b, "# Configuration keys\n\nThe Update column shows how a key can be changed: *static* requires "+
		"a restart, *per-broker* can be set dynamically for one\n"+
		"broker, and *cluster-wide* for one broker or for all. A key without effect is accepted "+
		"and displayed, but ignored.\n")
	for _, part := range []struct {
		scope Scope
		title string
	}{{ScopeBroker, "Broker"}, {ScopeTopic, "Topic"}, {ScopeGroup, "Group"}, {ScopeClientMetrics, "Client metrics"}} {
		fmt.Fprintf(b, "\n## %s\n\n| Key | Type | Default | Valid values | Update | Effect | Description |\n"+
			"|---|---|---|---|---|---|---|\n", part.title)
		for _, k := range Keys(part.scope) {
			writeRow(b, k)
		}
	}
	return b.Flush()
}

func writeRow(w io.Writer, k *Key) {
	value, hasEffect := "`"+k.Default+"`", "yes"
	switch {
	case k.NoDefault:
		value = "none"
	case k.Default == "":
		value = "empty"
	}
	if !k.Effect {
		hasEffect = "no"
	}
	cells := []string{
		"`" + k.Name + "`", strings.ToLower(k.Type.String()), value, k.Valid(), k.Update.String(), hasEffect, k.Doc,
	}
	for i, c := range cells {
		cells[i] = strings.ReplaceAll(c, "|", `\|`)
	}
	fmt.Fprintf(w, "| %s |\n", strings.Join(cells, " | ")) // a bufio.Writer keeps its first error for Flush
}
