package interfaces

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

const moldauSide, peerSide = "moldau", "peer"

type result struct {
	Reps    int             `json:"repetitions"`
	Rows    []*row          `json:"rows"`
	Warmups subject.Warmups `json:"kafka_warmups"`
}

// row has the costs of one workload on one input.
type row struct {
	Workload     string       `json:"workload"`
	Shape        string       `json:"shape"`
	Units        int          `json:"units"`
	Peer         string       `json:"peer"`
	CPU          subject.Runs `json:"cpu_us_per_unit"`
	Memory       subject.Runs `json:"peak_mib"`
	Target       float64      `json:"target,omitzero"`
	MemoryTarget float64      `json:"memory_target,omitzero"`
	Limit        float64      `json:"limit_us,omitzero"`
	Error        string       `json:"error,omitzero"`
}

// add returns a new row, which follows the earlier ones of its workload.
func (r *result) add(w workload, shape string, units int) *row {
	added := &row{Workload: w.name, Shape: shape, Units: units, Peer: w.peer.name}
	at := len(r.Rows)
	for i, earlier := range r.Rows {
		if earlier.Workload != w.name {
			continue
		}
		at = i + 1
		if earlier.Shape == shape { // that is the small size
			added.Target, added.MemoryTarget = w.target, w.memoryTarget
			added.Limit = w.limit
		}
	}
	r.Rows = slices.Insert(r.Rows, at, added)
	return added
}

func (r *row) record(side string, m measurement) {
	r.CPU.Add(side, m.cpu.Seconds()*1e6/float64(r.Units))
	r.Memory.Add(side, float64(m.peakBytes)/(1<<20))
}

func (r *row) missesTarget() bool {
	return (r.Target > 0 && r.CPU.Ratio(moldauSide, peerSide) > r.Target) ||
		(r.MemoryTarget > 0 && r.Memory.Ratio(moldauSide, peerSide) > r.MemoryTarget) ||
		(r.Limit > 0 && r.CPU.Median[moldauSide] > r.Limit)
}

func (r *row) formatTarget() string {
	switch {
	case r.Limit > 0:
		return fmt.Sprintf("≤ %v µs", r.Limit)
	case r.MemoryTarget > 0:
		return fmt.Sprintf("≤ %v, memory ≤ %v", r.Target, r.MemoryTarget)
	}
	return fmt.Sprint("≤ ", r.Target)
}

// Failed reports whether a target was missed.
func (r *result) Failed() bool { return slices.ContainsFunc(r.Rows, (*row).missesTarget) }

// format returns the cells of the row, separated by tabs.
func (r *row) format() string {
	ratio := r.CPU.Ratio(moldauSide, peerSide)
	var verdict string
	switch {
	case r.Error != "":
		verdict = fmt.Sprintf("ERROR %q", r.Error)
	case r.missesTarget():
		verdict = "FAIL " + r.formatTarget()
	case r.Limit > 0 || (r.Target > 0 && ratio > 0):
		verdict = "PASS " + r.formatTarget()
	}
	n := subject.FormatNumber
	return fmt.Sprintf("%s\t%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s", r.Workload, r.Shape, r.Units,
		n(r.CPU.Median[moldauSide]), n(r.CPU.Median[peerSide]), n(ratio),
		n(r.Memory.Median[moldauSide]), n(r.Memory.Median[peerSide]), cmp.Or(r.Peer, "none"), verdict)
}

// WriteTable prints the medians and their ratios.
func (r *result) WriteTable(out io.Writer) error {
	fmt.Fprintf(out, "CPU time of clients and servers for each record, request or call; medians of %d\n", r.Reps)
	fmt.Fprint(out, "MiB is the peak memory of the largest client process, or of all workers together\n\n")
	r.Warmups.Write(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "workload\tshape\tcount\tMoldau µs\tpeer µs\tratio\tMoldau MiB\tpeer MiB\tpeer\ttarget")
	for _, x := range r.Rows {
		fmt.Fprintln(w, x.format())
	}
	return w.Flush()
}
