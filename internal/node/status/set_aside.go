package status

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/store/logdir"
)

// undecidedStrays returns the records that were set aside and wait for an operator.
func (e *endpoints) undecidedStrays() []logdir.Stray {
	if e.Strays == nil {
		return nil
	}
	return slices.DeleteFunc(e.Strays(), func(s logdir.Stray) bool { return !replica.Cause(s.Cause).NeedsOperator() })
}

// strayWarnings returns the lines for /healthz. They fail no probe, because a restart would not help.
func strayWarnings(strays []logdir.Stray) (all []string) {
	for i, s := range strays {
		if i == listedProblemsMax {
			return append(all, fmt.Sprintf("and %d more directories hold records that were set aside", len(strays)-i))
		}
		all = append(all, fmt.Sprintf("records of %s-%d were set aside in %s: %s; see 'moldau cluster set-aside'",
			s.Topic, s.Partition, s.Dir, replica.Cause(s.Cause).Describe()))
	}
	return all
}

func (s *scrape) writeStrays(strays []logdir.Stray) {
	var bytes int64
	for _, stray := range strays {
		bytes += stray.Bytes
	}
	s.gauge("moldau_set_aside_logs", "Directories of records that were set aside and wait for an operator", len(strays))
	s.Gauge("moldau_set_aside_bytes", "Size of the records that were set aside and wait for an operator",
		float64(bytes))
}
