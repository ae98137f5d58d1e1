package nexmark

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

func TestMoldauAlone(t *testing.T) {
	if os.Getenv("MOLDAU_TEST_BENCH") == "" {
		t.Skip("installs DuckDB and runs a broker; set MOLDAU_TEST_BENCH=1 or run make test-nightly")
	}
	t.Run("all queries are right", func(t *testing.T) {
		var out bytes.Buffer
		if code := Run([]string{"-quick", "-only", "moldau", "-o", "json"}, &out, t.Output()); code != 0 {
			t.Fatalf("code %d", code)
		}
		var r result
		if err := json.Unmarshal(out.Bytes(), &r); err != nil || len(r.Runs) != 22 {
			t.Fatalf("%d runs: %v", len(r.Runs), err)
		}
		for _, m := range r.Runs {
			if m.JobAnonymousMiB <= 0 || m.JobAnonymousMiB > m.JobMiB {
				t.Errorf("%s has %.0f MiB of anonymous memory, of %.0f", m.Query, m.JobAnonymousMiB, m.JobMiB)
			}
			maxInternalMB, ok := map[string]float64{"q9": 700, "q11": 60, "q19": 500}[m.Query]
			if ok && (m.InternalMB == 0 || m.InternalMB > maxInternalMB) {
				t.Errorf("%s writes %.0f MB, want up to %.0f", m.Query, m.InternalMB, maxInternalMB)
			}
		}
	})
	t.Run("a live job is right", func(t *testing.T) {
		var out bytes.Buffer
		args := []string{"-queries", "q5,q15", "-rate", "1000", "-seconds", "2", "-o", "json"}
		if code := Run(args, &out, t.Output()); code != 0 {
			t.Fatalf("code %d", code)
		}
		var r result
		if err := json.Unmarshal(out.Bytes(), &r); err != nil || len(r.Runs) != 2 || r.Runs[0].JobCPU <= 0 {
			t.Errorf("got %s: %v", &out, err)
		}
	})
	t.Run("the check can fail", func(t *testing.T) {
		flags := subject.NewFlags("nexmark", usage, moldauName, "" /* quick */)
		q := nexmark.Queries()[0]
		q.IsTable = true // which keeps only one bid of each auction
		b := &bench{flags: flags, events: 10_000, queries: []nexmark.Query{q}, progress: t.Output()}
		if _, err := b.run(t.Context()); !strings.Contains(fmt.Sprint(err), "the output lacks") {
			t.Errorf("got %v", err)
		}
	})
}
