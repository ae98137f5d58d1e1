package supervisor

import (
	"io"
	"strings"

	"github.com/moldau/moldau/internal/kit/metric"
)

// writeMetrics puts the samples of each family together, as the format requires.
func (s *Supervisor) writeMetrics(out io.Writer) {
	var text strings.Builder
	for _, w := range s.workers {
		w.job.Load().Runner.WriteMetrics(metric.NewWriter(&text))
	}
	if s.Hooks != nil {
		s.Hooks.WriteMetrics(metric.NewWriter(&text))
	}
	var headings []string
	samples := map[string]string{}
	// A metric.Writer begins each family with two comments, which are the same for all connectors.
	for family := range strings.SplitSeq("\n"+text.String(), "\n# HELP ") {
		if parts := strings.SplitAfterN(strings.TrimSuffix(family, "\n")+"\n", "\n", 3); len(parts) == 3 {
			heading := "# HELP " + parts[0] + parts[1]
			if samples[heading] == "" {
				headings = append(headings, heading)
			}
			samples[heading] += parts[2]
		}
	}
	for _, heading := range headings {
		_, _ = io.WriteString(out, heading+samples[heading]) // an error means that the client has gone
	}
}
