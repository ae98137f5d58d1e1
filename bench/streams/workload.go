package main

import (
	"context"
	"iter"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/moldau/moldau/bench/load"
)

// workload is something that is measured of each library.
type workload struct {
	name, title string
	spec        interface {
		measure(ctx context.Context, t *trial) (measurement, error)
	}
	targets []target
	// moldauOnly is for what Kafka Streams has nothing like, or takes minutes for: the bars are figures then, and not in proportion to its own.
	moldauOnly bool
}

// trial is one run of a workload.
type trial struct {
	*programs
	appConfig
	library string
	name    string // of the application
	records int    // to be measured
	seconds int    // that soak takes
	full    bool   // state of the size that the bars are for
}

// generator makes the n-th record of a topic, and says to which partition it belongs.
type generator func(r *rand.Rand, n int) (partition int, record load.Record)

// tableRows is how many rows there are to be joined with.
const tableRows = 100_000

var (
	countTargets = []target{{rate, 3, true}, {cpu, 1. / 3, false}, {peak, 1. / 3, false}}
	joinTargets  = []target{{rate, 2, true}, {cpu, 1. / 2, false}, {peak, 1. / 3, false}}
)

var workloads = []workload{
	{name: "count-zipf", title: "words of 100,000 are counted, which are as frequent as in a text (Zipf, 1.05)", targets: countTargets,
		spec: flow{topology: "count", repartition: "-counts-repartition", in: lines(zipf(100_000)), tally: sumCounts}},
	{name: "count-uniform", title: "words of 1,000,000 are counted, all equally frequent", targets: countTargets,
		spec: flow{topology: "count", repartition: "-counts-repartition", in: lines(uniform(1_000_000)), tally: sumCounts}},
	{name: "windows", title: "words of 100,000 (Zipf) are counted in windows of a minute; 20,000 records are of the same second", targets: countTargets,
		spec: flow{topology: "windows", repartition: "-counts-repartition", in: lines(zipf(100_000)), tally: sumCounts}},
	{name: "table-join", title: "each record looks up its key in a table of 100,000 rows", targets: joinTargets,
		spec: flow{topology: "table-join", table: keyed(sequence, "a row of the table"),
			in: withTimestamps(keyed(uniform(tableRows), "a record of the stream"), 20_000), tally: countRecords}},
	{name: "stream-join", title: "two streams of 20,000 keys are joined within 5 seconds; 2,000 records of each are of the same second", targets: joinTargets,
		spec: join{withTimestamps(keyed(uniform(20_000), "a record of the other"), 2_000), withTimestamps(keyed(uniform(20_000), "a record of one stream"), 2_000)}},
	{name: "restore", title: "a store of 5,000,000 counts (3,000,000 with -quick) is read from its changelog", spec: restore{},
		targets: []target{{rate, 2.5, true}}},
	{name: "takeover", title: "a process with 2 GiB of state (256 MiB with -quick) is killed, and started again: until it has committed something new",
		spec: takeover{}, targets: []target{{seconds, 2, false}}, moldauOnly: true},
	{name: "soak", title: "words are counted in windows and two streams joined for minutes (-seconds): the memory of the last quarter to that of the second",
		spec: soak{}, targets: []target{{growth, 1.1, false}}, moldauOnly: true},
	{name: "driver", title: "streamtest, without brokers: a topology without state, and a count in windows", spec: driver{},
		targets: []target{{stateless, 500_000, true}, {windowed, 150_000, true}}, moldauOnly: true},
}

// keyChooser chooses one of some things.
type keyChooser func(r *rand.Rand, n int) int

func uniform(keys int) keyChooser { return func(r *rand.Rand, _ int) int { return r.IntN(keys) } }

func sequence(_ *rand.Rand, n int) int { return n }

func zipf(keys int) keyChooser {
	var z *rand.Zipf
	var from *rand.Rand
	return func(r *rand.Rand, _ int) int {
		if from != r {
			from, z = r, rand.NewZipf(r, 1.05, 1, uint64(keys-1))
		}
		return int(z.Uint64())
	}
}

// lines have one word each.
func lines(words keyChooser) generator {
	return withTimestamps(func(r *rand.Rand, n int) (int, load.Record) {
		return n % partitions, load.Record{Value: numbered("word-", words(r, n))}
	}, 20_000)
}

// keyed records are where others with their key are, and older than those that are paced.
func keyed(keys keyChooser, value string) generator {
	return func(r *rand.Rand, n int) (int, load.Record) {
		key := keys(r, n)
		return key % partitions, load.Record{Key: numbered("key-", key), Value: []byte(value), Time: baseTime.Add(-time.Hour)}
	}
}

func numbered(prefix string, n int) []byte { return strconv.AppendInt([]byte(prefix), int64(n), 10) }

// baseTime is the time of the first record.
var baseTime = time.Now().Truncate(time.Hour)

// withTimestamps gives records times, so many of them to a second.
func withTimestamps(f generator, perSecond int) generator {
	return func(r *rand.Rand, n int) (int, load.Record) {
		partition, record := f(r, n)
		record.Time = baseTime.Add(time.Duration(n) * time.Second / time.Duration(perSecond))
		return partition, record
	}
}

// batchRecords is how many records a batch has.
const batchRecords = 1000

// records are those of a feed from one to another, and their partitions: the same ones each time.
func (f generator) records(from, end int) iter.Seq2[int, load.Record] {
	return func(yield func(int, load.Record) bool) {
		r := rand.New(rand.NewPCG(1, uint64(from)))
		for n := from; n < end && yield(f(r, n)); n++ {
		}
	}
}

// batches are the same, encoded.
func (f generator) batches(from, end int) [][]load.Batch {
	var waiting [partitions][]load.Record
	all := make([][]load.Batch, partitions)
	for p, record := range f.records(from, end) {
		if waiting[p] = append(waiting[p], record); len(waiting[p]) == batchRecords {
			all[p] = append(all[p], load.Encode(waiting[p]))
			waiting[p] = waiting[p][:0]
		}
	}
	for p, rest := range waiting {
		if len(rest) > 0 {
			all[p] = append(all[p], load.Encode(rest))
		}
	}
	return all
}
