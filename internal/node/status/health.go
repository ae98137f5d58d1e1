package status

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/node/partition"
)

// health fails only for problems of this node. Warnings do not change the status code, so that the
// failure of one node does not make a probe restart the others.
func (e *endpoints) health(w http.ResponseWriter, _ *http.Request) {
	warnings := append(diskWarnings(e.Source), clusterWarnings(e.Source, e.Now())...)
	if e.Source.Stage() == Starting {
		warnings = append(warnings, waitingWarnings(e.Waiting)...)
	}
	warnings = append(warnings, strayWarnings(e.undecidedStrays())...)
	if e.Warnings != nil {
		warnings = append(warnings, e.Warnings()...)
	}
	warnings = append(warnings, e.suspectWarnings()...)
	writeHealth(w, append(e.hungDiskProblems(), healthProblems(e.Source)...), warnings)
}

func writeHealth(w http.ResponseWriter, problems, warnings []string) {
	code, lines := http.StatusServiceUnavailable, problems
	if len(lines) == 0 {
		code = http.StatusOK
		lines = []string{"healthy"}
	}
	for _, warning := range warnings {
		if !slices.Contains(problems, warning) {
			lines = append(lines, "warning: "+warning)
		}
	}
	writeResponse(w, code, "text/plain; charset=utf-8", []byte(strings.Join(lines, "\n")+"\n"))
}

// listedProblemsMax is the number of partitions that /healthz lists for each kind of problem.
const listedProblemsMax = 10

// healthProblems returns the reasons why the broker is unhealthy.
func healthProblems(src Source) (all []string) {
	for _, d := range src.LogDirs() {
		if d.Failure != nil {
			all = append(all, fmt.Sprintf("log directory %s is offline: %v", d.Path, d.Failure))
		}
		if d.Space.Level == partition.SpaceFull {
			all = append(all, fmt.Sprintf("log directory %s is full, produce requests are rejected: "+
				"%d bytes of %d are free, %d are reserved",
				d.Path, d.Space.Free, d.Space.Total, d.Space.Reserve))
		}
	}
	rows := sortedPartitionInfos(src.Partitions())
	all = append(all, partitionProblems(rows, "offline", func(p *partition.Partition) error {
		if p.IsOffline() {
			return p.Failure()
		}
		return nil
	})...)
	all = append(all, partitionProblems(rows, "corrupt", (*partition.Partition).Corruption)...)
	incomplete := src.Cleaner().Incomplete
	all = append(all, partitionProblems(rows, "not fully compacted", func(p *partition.Partition) error {
		return incomplete[p]
	})...)
	for i, d := range src.Scrubs().Corruptions {
		if i == listedProblemsMax {
			all = append(all,
				fmt.Sprintf("and %d more ranges in segments are corrupt", len(src.Scrubs().Corruptions)-i))
			break
		}
		all = append(all, fmt.Sprintf("partition %s has corrupt records: %s", d.Partition, d.Reason))
	}
	return all
}

// diskWarnings returns the log directories that may soon be full.
func diskWarnings(src Source) (all []string) {
	for _, d := range src.LogDirs() {
		if d.Space.Level > partition.SpaceOK && d.Space.Level != partition.SpaceFull {
			all = append(all, fmt.Sprintf("log directory %s is low on space: "+
				"%d bytes of %d are free, produce requests are rejected below %d",
				d.Path, d.Space.Free, d.Space.Total, d.Space.Reserve))
		}
	}
	return all
}

// partitionProblems returns a line for each of the first listedProblemsMax partitions for which
// check fails, and a count of the rest.
func partitionProblems(rows []partitionInfo, condition string, check func(*partition.Partition) error) (all []string) {
	n := 0
	for _, row := range rows {
		err := check(row.Partition)
		if err == nil {
			continue
		}
		n++
		if n <= listedProblemsMax {
			all = append(all, fmt.Sprintf("partition %s is %s: %v", row.Name, condition, err))
		}
	}
	if n > listedProblemsMax {
		all = append(all, fmt.Sprintf("and %d more partitions are %s", n-listedProblemsMax, condition))
	}
	return all
}

// voterSilenceMax is how long a voter may be silent before the active controller warns about it.
const voterSilenceMax = 5 * time.Second

// clusterWarnings describes the failures of other nodes and their effects.
func clusterWarnings(src Source, now time.Time) (all []string) {
	if src.Stage() != Serving {
		return nil
	}
	im, q := src.Image(), src.Quorum()
	if q.Leader == nil {
		all = append(all, fmt.Sprintf("partition leaders and topics cannot change: %v", q.NoLeader))
	}
	for _, v := range q.Voters {
		if q.Leading && v.ID != src.Self() && (v.LastFetch < 0 || silence(v, now) > voterSilenceMax) {
			all = append(all, fmt.Sprintf("voter %d at %s does not respond to the active controller; "+
				"start it, with an empty disk only if its own is lost; "+
				"further failures of voters that the quorum can take: %d",
				v.ID, v.Address, formation.FailuresTolerated(len(q.Voters), q.Responding())))
		}
	}
	for b := range im.Brokers() {
		if b.Fenced {
			all = append(all,
				fmt.Sprintf("broker %d is down: it is stopped, starting, or cut off from the controller", b.ID))
		}
	}
	if offline := countOffline(im); offline.total() > 0 {
		all = append(all, "offline partitions in the cluster: "+offline.String())
	}
	led := countLed(im, src.Self(), src.Partitions())
	if led.underReplicated.total() > 0 {
		all = append(all, "under-replicated partitions that this broker leads: "+led.underReplicated.String())
	}
	if led.underMinISR > 0 {
		all = append(all, fmt.Sprintf("partitions that this broker leads and that reject acks=all because of "+
			"min.insync.replicas: %d", led.underMinISR))
	}
	return all
}
