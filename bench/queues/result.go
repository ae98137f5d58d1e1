package queues

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

// result holds all measurements.
type result struct {
	Reps        int             `json:"repetitions"`
	Comparisons []*comparison   `json:"comparisons"`
	Warmups     subject.Warmups `json:"kafka_warmups"`
}

// comparison holds the measurements of the brokers that run with the same durability.
type comparison struct {
	Title      string   `json:"title"`
	Nodes      int      `json:"nodes"`
	Subjects   []string `json:"subjects"`
	Throughput *row     `json:"throughput"`
	BrokerCPU  *row     `json:"broker_cpu"`
	ClientCPU  *row     `json:"client_cpu"`
	Memory     *row     `json:"backlog_memory,omitempty"`
}

// row is one metric. Its targets bound the ratio of Moldau's median to that of each other subject,
// or broker under test. A target of 0 means none.
type row struct {
	Metric       string  `json:"metric"`
	subject.Runs         // the samples and their median, by broker
	AtLeast      float64 `json:"at_least,omitempty"`
	AtMost       float64 `json:"at_most,omitempty"`
}

const (
	throughputMetric = "records produced and acknowledged [1/s]"
	brokerCPUMetric  = "broker CPU per record [µs]"
	clientCPUMetric  = "client CPU per record [µs]"
)

func newClusterComparison() *comparison {
	return &comparison{
		Title:      "three nodes, three replicas",
		Nodes:      3,
		Subjects:   []string{moldau, kafka},
		Throughput: &row{Metric: throughputMetric, AtLeast: 2},
		BrokerCPU:  &row{Metric: brokerCPUMetric, AtMost: 0.33},
		ClientCPU:  &row{Metric: clientCPUMetric},
	}
}

func newSingleNodeComparison() *comparison {
	return &comparison{
		Title:      "one node, syncing",
		Nodes:      1,
		Subjects:   []string{moldau, rabbitmq},
		Throughput: &row{Metric: throughputMetric, AtLeast: 3},
		BrokerCPU:  &row{Metric: brokerCPUMetric},
		ClientCPU:  &row{Metric: clientCPUMetric},
		Memory:     &row{Metric: "resident memory with the backlog [MiB]", AtMost: 0.25},
	}
}

func (c *comparison) rows() []*row {
	rows := []*row{c.Throughput, c.BrokerCPU, c.ClientCPU, c.Memory}
	return slices.DeleteFunc(rows, func(r *row) bool { return r == nil })
}

// peers returns the subjects with which Moldau is compared.
func (c *comparison) peers() []string {
	if c.Subjects[0] != moldau {
		return nil
	}
	return c.Subjects[1:]
}

func (r *row) missesTarget(peer string) bool {
	ratio := r.Ratio(moldau, peer)
	return ratio < r.AtLeast || (r.AtMost > 0 && ratio > r.AtMost)
}

// verdict returns Moldau's ratio to a peer, with PASS or FAIL if the row has a target.
func (r *row) verdict(peer string) string {
	ratio := subject.FormatNumber(r.Ratio(moldau, peer))
	word := "PASS"
	if r.missesTarget(peer) {
		word = "FAIL"
	}
	switch {
	case r.AtLeast > 0:
		return fmt.Sprintf("%s %s ≥ %g", ratio, word, r.AtLeast)
	case r.AtMost > 0:
		return fmt.Sprintf("%s %s ≤ %g", ratio, word, r.AtMost)
	}
	return ratio
}

// WriteTable prints the medians, Moldau's ratios to the other brokers, and the targets.
func (r *result) WriteTable(out io.Writer) error {
	r.Warmups.Write(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, c := range r.Comparisons {
		fmt.Fprintf(w, "%s, median of %d\t%s", c.Title, r.Reps, strings.Join(c.Subjects, "\t"))
		for _, peer := range c.peers() {
			fmt.Fprintf(w, "\tto %s", peer)
		}
		for _, x := range c.rows() {
			fmt.Fprintf(w, "\n%s", x.Metric)
			for _, name := range c.Subjects {
				fmt.Fprintf(w, "\t%s", subject.FormatNumber(x.Median[name]))
			}
			for _, peer := range c.peers() {
				fmt.Fprintf(w, "\t%s", x.verdict(peer))
			}
		}
		fmt.Fprint(w, "\n\n")
	}
	return w.Flush()
}

// Failed reports whether a target was missed.
func (r *result) Failed() bool {
	for _, c := range r.Comparisons {
		for _, x := range c.rows() {
			for _, peer := range c.peers() {
				if x.missesTarget(peer) {
					return true
				}
			}
		}
	}
	return false
}
