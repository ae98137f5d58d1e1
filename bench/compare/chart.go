package compare

import (
	"errors"
	"fmt"
	"html"
	"slices"
	"strings"

	"github.com/moldau/moldau/bench/subject"
)

// Chart layout, in pixels.
const (
	chartWidth  = 760
	chartHeader = 76
	chartRow    = 46
	labelWidth  = 190
	barWidthMax = 430
)

// chart draws the resource usage of Moldau and Kafka as an SVG bar chart: broker CPU for each
// workload for which Kafka was warm, and peak memory. Each pair of bars is scaled to its larger value.
func (r *result) chart(syncing subject.Syncing) ([]byte, error) {
	var bars strings.Builder
	y := chartHeader
	// A row is one metric of one workload, with a median for each broker; 0 means not measured. The
	// workload named memory holds the peak memory of the whole run.
	for _, x := range r.Rows {
		ours, theirs := x.Median["moldau"], x.Median["kafka"]
		isCost := x.Metric == "peak" || strings.HasPrefix(x.Metric, "CPU")
		wasCold := func(w subject.Warmup) bool { return w.Workload == x.Workload && !w.Stable }
		if !isCost || slices.ContainsFunc(r.Warmups, wasCold) || ours == 0 || theirs == 0 {
			continue
		}
		label := html.EscapeString(labelOf(x.Workload))
		fmt.Fprintf(&bars, `<text x="16" y="%d" font-weight="bold">%s</text>`+"\n", y+13, label)
		fmt.Fprintf(&bars, `<text x="16" y="%d" fill="#57606a">%s</text>`+"\n",
			y+30, html.EscapeString(x.Metric+", "+x.Unit))
		scale := barWidthMax / max(ours, theirs)
		writeBar(&bars, y, ours*scale, "#0969da", "Moldau "+subject.FormatNumber(ours))
		writeBar(&bars, y+18, theirs*scale, "#8c959f", "Kafka "+subject.FormatNumber(theirs))
		y += chartRow
	}
	if y == chartHeader {
		return nil, errors.New("the chart needs results of both moldau and kafka")
	}
	return fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="#ffffff"/>
<text x="16" y="24" font-size="15" font-weight="bold">Broker CPU and memory (lower is better)</text>
<text x="16" y="42" fill="#57606a">%d CPUs, %s, Kafka's heap %s, medians of %d</text>
<text x="16" y="60" fill="#57606a">%s</text>
%s</svg>
`, chartWidth, y+6, r.CPUs, r.Platform, html.EscapeString(r.Heap), r.Reps, syncing.Label(), bars.String()), nil
}

func labelOf(name string) string {
	if name == memory {
		return "Memory"
	}
	all := slices.Concat(workloads, tlsWorkloads)
	return all[slices.IndexFunc(all, func(w workload) bool { return w.name == name })].label
}

func writeBar(svg *strings.Builder, y int, width float64, color, label string) {
	fmt.Fprintf(svg, `<rect x="%d" y="%d" width="%.0f" height="16" fill="%s"/>`, labelWidth, y, width, color)
	fmt.Fprintf(svg, `<text x="%.0f" y="%d">%s</text>`+"\n", labelWidth+width+6, y+12, label)
}
