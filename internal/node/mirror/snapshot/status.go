package snapshot

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/metric"
)

// WriteMetrics writes the age of each snapshot that a mirror of this cluster depends on. Every broker does,
// from the metadata, so that the series also exists while the mirror's task does not run.
func (s *Server) WriteMetrics(w *metric.Writer) {
	im, now := s.opt.Image(), s.opt.Env.ClusterClock().Now()
	for m := range im.Mirrors() {
		if age, ok := failover.Age(im, m.Name, now); ok {
			w.Gauge("moldau_mirror_snapshot_age_seconds",
				"Age of the state of its source to which a mirror can fail over consistently.",
				age.Seconds(), "mirror", m.Name)
		}
	}
}

// Warnings describes the mirrors whose snapshots are stale.
func (s *Server) Warnings() (warnings []string) {
	im, now := s.opt.Image(), s.opt.Env.ClusterClock().Now()
	for m := range im.Mirrors() {
		if age, _ := failover.Age(im, m.Name, now); age >= failover.StaleAfter {
			taken := now.Add(-age).UTC().Format(time.RFC3339)
			warnings = append(warnings, fmt.Sprintf("the last snapshot of mirror %s is from %s, and a failover would "+
				"lose what is newer; moldau mirror status %[1]s gives the cause", humanize.ShellWord(m.Name), taken))
		}
	}
	return warnings
}
