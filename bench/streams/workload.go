package streams

import (
	"context"
	"iter"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// workload is a benchmark that runs with each library.
type workload struct {
	name, title string
	spec        interface {
		measure(ctx context.Context, t *trial) (measurement, error)
	}
	// targets are ratios to Kafka Streams, except for the absoluteMetrics.
	targets    []target
	replicated bool // use three brokers and a replication factor of 3
	untuned    bool // both libraries run with their default settings
}

// trial is one run of a workload.
type trial struct {
	*programs // the compiled applications
	*brokers
	appConfig     // the thread count and cache size
	library       string
	name          string // application ID
	records       int    // number of records to measure
	seconds       int    // duration of each phase of the latency workload
	hasLargeState bool   // build the large state stores, for which the targets are set
}

// generator returns record n of a topic and its partition.
type generator func(r *rand.Rand, n int) (partition int, record loadgen.Record)

// tableRows is the size of the table in the table-join workload.
const tableRows = 100_000

func atLeast(m metric, value float64) target { return target{metric: m, value: value, atLeast: true} }
func atMost(m metric, value float64) target  { return target{metric: m, value: value} }

// The targets are ratios to Kafka Streams of the throughput, the CPU time and the peak memory.
var (
	countTargets = []target{atLeast(rate, 3), atMost(cpu, 1./3), atMost(peak, 1./3)}
	joinTargets  = []target{atLeast(rate, 2), atMost(cpu, 1./2), atMost(peak, 1./3)}
)

// workloads lists all workloads. A flow sends the generated records through a topology, and checks
// that its tally of the output equals the number of input records. It has finished once it has also
// consumed its repartition topic, whose name is the application ID and repartitionSuffix.
var workloads = []workload{
	{
		name:    "count-zipf",
		title:   "word count over 100,000 distinct words with a Zipf distribution (1.05)",
		targets: countTargets,
		spec: flow{
			topology:          "count",
			repartitionSuffix: "-counts-repartition",
			in:                lines(zipf(100_000)),
			tally:             sumCounts,
		},
	},
	{
		name:    "count-uniform",
		title:   "word count over 1,000,000 distinct words with a uniform distribution",
		targets: countTargets,
		spec: flow{
			topology:          "count",
			repartitionSuffix: "-counts-repartition",
			in:                lines(uniform(1_000_000)),
			tally:             sumCounts,
		},
	},
	{
		name: "windows",
		title: "word count over 100,000 distinct words (Zipf) in one-minute windows; " +
			"20,000 records per second of event time",
		targets: countTargets,
		spec: flow{
			topology:          "windows",
			repartitionSuffix: "-counts-repartition",
			in:                lines(zipf(100_000)),
			tally:             sumCounts,
		},
	},
	{
		name:    "table-join",
		title:   "each record looks up its key in a table of 100,000 rows",
		targets: joinTargets,
		spec: flow{
			topology: "table-join",
			table:    keyed(sequence, "a row of the table"),
			in:       withTimestamps(keyed(uniform(tableRows), "a record of the stream"), 20_000),
			tally:    countRecords,
		},
	},
	{
		name: "stream-join",
		title: "join of two streams with 20,000 keys and a 5-second window; " +
			"2,000 records per second of event time in each",
		targets: joinTargets,
		spec: join{withTimestamps(keyed(uniform(20_000), "a record of the other"), 2_000),
			withTimestamps(keyed(uniform(20_000), "a record of one stream"), 2_000)},
	},
	{
		name: "foreign-key",
		title: "foreign-key join of up to 1,000,000 orders with 100,000 customers; " +
			"one update in 21 changes a customer",
		targets: []target{atLeast(rate, 4)},
		spec:    foreignKey{},
	},
	{
		name:       "replicated-count",
		title:      "count-zipf on three brokers with a replication factor of 3",
		targets:    []target{atLeast(rate, 5)},
		replicated: true,
		spec: flow{
			topology:          "count",
			repartitionSuffix: "-counts-repartition",
			in:                lines(zipf(100_000)),
			tally:             sumCounts,
		},
	},
	{
		name:    "restore",
		title:   "a store of 5,000,000 counts (3,000,000 with -quick) is read from its changelog",
		spec:    restore{},
		targets: []target{atLeast(rate, 2.5)},
	},
	{
		name: "latency",
		title: "200 records per second through three repartitions and a table join, on three brokers; " +
			"then no input",
		spec:       latency{},
		targets:    []target{atMost(medianLatency, 0.5), atMost(idleCPU, 1)},
		replicated: true,
		untuned:    true,
	},
	{
		name:       "failover",
		title:      "the same with two processes and a standby of each task; one process is killed",
		spec:       failover{},
		targets:    []target{atMost(resumeTime, 3)}, // seconds
		replicated: true,
		untuned:    true,
	},
}

// keyChooser picks the key number for record n.
type keyChooser func(r *rand.Rand, n int) int

func uniform(keys int) keyChooser { return func(r *rand.Rand, _ int) int { return r.IntN(keys) } }

func sequence(_ *rand.Rand, n int) int { return n }

func zipf(keys int) keyChooser {
	var z *rand.Zipf
	var from *rand.Rand
	return func(r *rand.Rand, _ int) int {
		if from != r {
			from = r
			z = rand.NewZipf(r, 1.05, 1, uint64(keys-1))
		}
		return int(z.Uint64())
	}
}

// lines generates records whose value is one word.
func lines(words keyChooser) generator {
	return withTimestamps(func(r *rand.Rand, n int) (int, loadgen.Record) {
		return n % partitions, loadgen.Record{Value: numbered("word-", words(r, n))}
	}, 20_000)
}

// keyed generates records that are partitioned by key. Their timestamps precede those that
// withTimestamps assigns.
func keyed(keys keyChooser, value string) generator {
	partitionOf := keyPartitioner(partitions)
	return func(r *rand.Rand, n int) (int, loadgen.Record) {
		key := numbered("key-", keys(r, n))
		return partitionOf(key), loadgen.Record{
			Key:   key,
			Value: []byte(value),
			Time:  baseTime.Add(-time.Hour),
		}
	}
}

func numbered(prefix string, n int) []byte { return strconv.AppendInt([]byte(prefix), int64(n), 10) }

// baseTime is the timestamp of the first record.
var baseTime = time.Now().Truncate(time.Hour)

// withTimestamps assigns evenly spaced timestamps, with perSecond records per second.
func withTimestamps(f generator, perSecond int) generator {
	return func(r *rand.Rand, n int) (int, loadgen.Record) {
		partition, record := f(r, n)
		record.Time = baseTime.Add(time.Duration(n) * time.Second / time.Duration(perSecond))
		return partition, record
	}
}

// batchRecords is the number of records per batch.
const batchRecords = 1000

// records yields the partition and record for each number in [from, end). It is deterministic.
func (g generator) records(from, end int) iter.Seq2[int, loadgen.Record] {
	return func(yield func(int, loadgen.Record) bool) {
		r := rand.New(rand.NewPCG(1, uint64(from)))
		for n := from; n < end && yield(g(r, n)); n++ {
		}
	}
}

// batches returns the records in [from, end), encoded as batches and grouped by partition.
func (g generator) batches(from, end int) [][]loadgen.Batch {
	var waiting [][]loadgen.Record
	var all [][]loadgen.Batch
	for p, record := range g.records(from, end) {
		for len(all) <= p {
			waiting = append(waiting, nil)
			all = append(all, nil)
		}
		waiting[p] = append(waiting[p], record)
		if len(waiting[p]) == batchRecords {
			all[p] = append(all[p], loadgen.Encode(waiting[p]))
			waiting[p] = waiting[p][:0]
		}
	}
	for p, rest := range waiting {
		if len(rest) > 0 {
			all[p] = append(all[p], loadgen.Encode(rest))
		}
	}
	return all
}
