package batchtest

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

func TestExpiredResultsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		policy   string
		age      time.Duration
		isMoldau bool
		warnings int
	}{
		"expired":               {policy: "delete", age: 2 * time.Hour, warnings: 1},
		"Moldau":                {policy: "delete", age: 2 * time.Hour, isMoldau: true},
		"Moldau, both policies": {policy: "compact,delete", age: 2 * time.Hour, isMoldau: true, warnings: 1},
		"recent":                {policy: "delete", age: 30 * time.Minute},
		"compacted":             {policy: "compact", age: 2 * time.Hour},
	} {
		b := streams.NewBuilder()
		textSource(b, "in").To("out")
		r := newTextRun(t, 1)
		r.start(1, buildPlan(t, b), textConfig())
		configs := map[string]string{"retention.ms": "3600000", "cleanup.policy": c.policy}
		if c.isMoldau {
			configs["moldau.protected"] = "false"
		}
		if err := r.cluster.SetConfigs(t.Context(), "out", configs); err != nil {
			t.Fatal(err)
		}
		log := r.captureLog()
		r.instances[0].restart()
		for range 2 {
			r.put("in", 0, r.instances[0].now().Add(-c.age), "a")
			r.settle()
		}
		if got := strings.Count(log.String(), "older than the retention"); got != c.warnings {
			t.Errorf("%s: got %d warnings, want %d", name, got, c.warnings)
		}
	}
}
