package endurance

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/loadgen"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// summary is the result of a complete run.
type summary struct {
	*workload
	revision                      string
	samples                       []sample
	cores                         float64
	compactedRecords, agedRecords int64
}

func describeRevision(root string) string {
	out, err := exec.Command("git", "-C", root, "describe", "--always", "--dirty", "--abbrev=8").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

// markdown returns the summary that is attached to a release.
func (s summary) markdown() string {
	var b strings.Builder
	outcome := "passed"
	if s.t.Failed() {
		outcome = "**failed**"
	}
	faults := map[string]int{}
	for _, f := range s.timeline.faults() {
		faults[f.name]++
	}
	fmt.Fprintf(&b, "`make endurance` %s on %s, at commit `%s`, on Linux with %d cores. The load ran for %.0f minutes.\n",
		outcome, s.timeline.start.Format(time.DateOnly), s.revision, runtime.NumCPU(), s.duration.Minutes())
	fmt.Fprintf(&b, "There were %d kills, %d rolling restarts of all nodes, and %d of two nodes.\n",
		faults["kill"], faults["restart all"], faults["restart two"])
	fmt.Fprintf(&b, "The resident memory of a node peaked at %d of %d MiB, and the three together used %.2f cores.\n\n",
		s.peakMiB, limitMiB, s.cores)
	b.WriteString("![Latency, memory, open files, goroutines and disk use during the run](endurance.svg)\n\n")
	s.writeRecords(&b)
	s.writeLatencies(&b)
	s.writeTrends(&b)
	return b.String()
}

func (s summary) writeRecords(b *strings.Builder) {
	b.WriteString("| Workload | Records | Check |\n|---|---|---|\n")
	row := func(name string, records int64, check string) {
		fmt.Fprintf(b, "| %s | %s | %s |\n", name, humanize.Count(records), check)
	}
	perSecond := func(w *writer) string { return humanize.Count(w.perSecond) + " records per second" }
	payments := s.payments.sent.Load()
	row("A tiered topic, "+perSecond(s.orders), s.orders.sent.Load(),
		"Two consumers read each once and in order: one at once, and one later, mostly from the bucket.")
	row("A compacted topic, "+perSecond(s.accounts), s.accounts.sent.Load(),
		"Each was read once and in order. The "+humanize.Count(s.compactedRecords)+
			" that were left had each key's last value.")
	row("A topic with retention, "+perSecond(s.payments), payments, "Each was read once and in order.")
	row(fmt.Sprintf("A copy of that topic, in %s committed and %s aborted transactions",
		humanize.Count(s.commits.Load()), humanize.Count(s.aborts.Load())), payments, "Each was copied once and in order.")
	row("A stream job that adds up that topic", payments, "All totals were exact.")
	row("A queue with workers that stall and crash", s.jobs.Load(),
		"Each was accepted or became a dead letter, and none came back after its acceptance.")
	row("The aged topic", s.agedRecords, "Each was still there at the end.")
}

func (s summary) writeLatencies(b *strings.Builder) {
	b.WriteString("\n| Latency from when a record was due | Median | 99% | 99.9% | Maximum |\n|---|---|---|---|---|\n")
	row := func(name string, h loadgen.Histogram) {
		fmt.Fprintf(b, "| %s | %s | %s | %s | %s |\n", name, formatLatency(h.Quantile(0.5)),
			formatLatency(h.Quantile(0.99)), formatLatency(h.Quantile(0.999)), formatLatency(h.Max()))
	}
	steadyWrites, otherWrites := s.writeLatency.totals()
	steadyReads, otherReads := s.readLatency.totals()
	row("Until acknowledged, between faults", steadyWrites)
	row("Until read, between faults", steadyReads)
	row("Until acknowledged, during restarts and kills", otherWrites)
	row("Until read, during restarts and kills", otherReads)
}

func (s summary) writeTrends(b *strings.Builder) {
	longest := longestLifetime(s.samples)
	samples := comparableSamples(longest.samples, s.duration)
	if len(samples) < samplesMin {
		return
	}
	fmt.Fprintf(b, "\nNode %d ran for %.0f minutes without a restart. These are its medians after the warm-up:\n\n",
		longest.node+1, longest.length().Minutes())
	b.WriteString("| Resource | First third | Second third | Last third |\n|---|---|---|---|\n")
	for _, r := range resources {
		t := r.trendOf(samples, longest.node)
		fmt.Fprintf(b, "| %[1]s | %.0[3]f%[2]s | %.0[4]f%[2]s | %.0[5]f%[2]s |\n", r.name, r.unit, t[0], t[1], t[2])
	}
}

func formatLatency(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprint(d.Round(time.Millisecond).Milliseconds(), " ms")
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}
