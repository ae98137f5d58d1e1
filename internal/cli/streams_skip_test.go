package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

type numbers = streams.Stream[string, string]

func checkNumber(_ context.Context, _, value string) (string, error) {
	if value == "bad" {
		return "", errors.New("not a number")
	}
	return value, nil
}

// sumNumbers writes the sum of each key. Its aggregator panics at a bad value, after a first change.
func sumNumbers(in numbers, to string) {
	add := func(_, value string, sum []int) []int {
		sum[0]++
		n, err := strconv.Atoi(value)
		if err != nil {
			panic(err)
		}
		sum[0] += n - 1
		return sum
	}
	sums := streams.Aggregate(in.GroupByKey(), func() []int { return []int{0} }, add, streams.Materialized("sums"))
	streams.MapValues(sums.ToStream(), func(sum []int) string { return strconv.Itoa(sum[0]) }).To(to)
}

// withBadRecords returns 600 records with the value 1 for key, and three bad ones, of which two are adjacent.
func withBadRecords(key string) string {
	good := strings.Repeat(key+":1\n", 200)
	bad := key + ":bad\n"
	return good + bad + good + bad + bad + good
}

// TestStreamsSkip runs the command of each error, until the application has reached the end of its input.
func TestStreamsSkip(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	toOneKey := func(in numbers) numbers { return streams.SelectKey(in, func(_, _ string) string { return "all" }) }
	for name, test := range map[string]struct {
		sorts   bool
		prepare func(numbers) numbers
		want    string
	}{
		"function": {
			prepare: func(in numbers) numbers { return streams.TryMapValues(in, checkNumber) },
			want:    "map[a:600 b:600]",
		},
		"async": {
			prepare: func(in numbers) numbers { return streams.AsyncMapValues(in, 4, checkNumber) },
			want:    "map[a:600 b:600]",
		},
		"repartitioned": {prepare: toOneKey, want: "map[all:1200]"},
		"sorted":        {sorts: true, prepare: func(in numbers) numbers { return in }, want: "map[a:600 b:600]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap)
			in, out := name+".in", name+".out"
			s.mustRun("", "topic", "create", in, out, "-p", "2")
			s.mustRun(withBadRecords("a"), "produce", in, "-K", ":", "-p", "0")
			s.mustRun(withBadRecords("b"), "produce", in, "-K", ":", "-p", "1")
			run := func() error {
				b := streams.NewBuilder().UseJSON()
				if test.sorts {
					b.SortInputs(time.Hour)
				}
				sumNumbers(test.prepare(streams.Source(b, in, serde.String, serde.String)), out)
				return runToEnd(t, b, name, bootstrap)
			}
			const badRecords = 6
			for range badRecords {
				err := run()
				advice := regexp.MustCompile("`moldau (streams skip .*?)`").FindStringSubmatch(fmt.Sprint(err))
				if advice == nil {
					t.Fatalf("the application returned %v", err)
				}
				s.expectOutput(advice[1], exitOK, `will skip offset`)
			}
			if err := run(); err != nil {
				t.Fatal(err)
			}
			agedShop{shell: s}.expectTotals(t, out, test.want)
			s.expectOutput("streams describe "+name, exitOK, `6 skipped`)
		})
	}
}

func TestFailedApplicationStopsAtItsRecord(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	s := newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap)
	s.mustRun("", "topic", "create", "in", "out", "-p", "1")
	s.mustRun("a:1\na:1\na:bad\na:1\n", "produce", "in", "-K", ":")
	run := func() error {
		b := streams.NewBuilder().UseJSON()
		sumNumbers(streams.Source(b, "in", serde.String, serde.String), "out")
		return runToEnd(t, b, "app", bootstrap)
	}
	if err := run(); err == nil {
		t.Fatal("the bad record has not stopped the application")
	}
	agedShop{shell: s}.expectTotals(t, "out", "map[a:2]")

	const skip = "streams skip app --topic in --partition "
	s.expectOutput(skip+"0", exitUsage, `--offset`)
	s.expectOutput(skip+"0 --offset 1", exitFailed, `has passed it, and continues at offset 2`)
	s.expectOutput(skip+"0 --offset 4", exitFailed, `ends at offset 4`)
	s.expectOutput(skip+"1 --offset 2", exitFailed, `has committed an offset for that partition`)

	s.mustRun("", "group", "seek", "app", "--topic", "in:0", "--to", "3")
	s.mustRun("", "streams", "accept", "app")
	s.mustRun("a:bad\n", "produce", "in", "-K", ":")
	if err := run(); err == nil {
		t.Fatal("the second bad record has not stopped the application")
	}
	s.mustRun("a:1\n", "produce", "in", "-K", ":")
	s.expectOutput(skip+"0 --offset 4", exitOK, `will skip offset 4 of in-0`)
	s.expectOutput(skip+"0 --offset 5 -o json", exitOK, `"offset": *5`) // a good record, which must not be lost
	if err := run(); err != nil {                                       // completes the interrupted run
		t.Fatal(err)
	}
	if err := run(); err != nil {
		t.Fatal(err)
	}
	agedShop{shell: s}.expectTotals(t, "out", "map[a:4]")
}

// One command covers all partitions, also those that the application has not reached.
func TestStreamsSkipRange(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	toOneKey := func(in numbers) numbers { return streams.SelectKey(in, func(_, _ string) string { return "all" }) }
	for name, test := range map[string]struct {
		build func(in numbers, out string)
		want  string
	}{
		"stateless": {
			build: func(in numbers, out string) { streams.TryMapValues(in, checkNumber).To(out) },
			want:  "map[a:1 b:1 c:1]",
		},
		"stateful": {build: sumNumbers, want: "map[a:600 b:600 c:600]"},
		"repartitioned": {
			build: func(in numbers, out string) { sumNumbers(toOneKey(streams.TryMapValues(in, checkNumber)), out) },
			want:  "map[all:1800]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap)
			in, out := name+".in", name+".out"
			s.mustRun("", "topic", "create", in, out, "-p", "3")
			for partition, key := range []string{"a", "b", "c"} {
				s.mustRun(withBadRecords(key), "produce", in, "-K", ":", "-p", strconv.Itoa(partition))
			}
			run := func() error {
				b := streams.NewBuilder().UseJSON()
				test.build(streams.Source(b, in, serde.String, serde.String), out)
				return runToEnd(t, b, name, bootstrap)
			}
			err := run()
			advice := regexp.MustCompile("`moldau (streams skip [^`]* --to end)`").FindStringSubmatch(fmt.Sprint(err))
			if advice == nil {
				t.Fatalf("the application returned %v", err)
			}
			s.expectOutput(advice[1], exitOK, `(?s)in-0 that fail, from offset 0 through 602.*in-1.*in-2`)
			s.mustRun("", "streams", "lag", name)
			if err := run(); err != nil {
				t.Fatal(err)
			}
			agedShop{shell: s}.expectTotals(t, out, test.want)
			s.expectOutput("streams describe "+name, exitOK, `9 skipped`)
			s.expectOutput(advice[1], exitFailed, `no record that a task has yet to process`)

			s.mustRun("a:bad\na:bad\n", "produce", in, "-K", ":", "-p", "0")
			skip := "streams skip " + name + " --topic "
			s.expectOutput(skip+out+" --to end", exitFailed, `has committed an offset for that topic`)
			s.expectOutput(skip+in+" --offset 603 --to end", exitUsage, `--partition`)
			s.expectOutput(skip+in+" -p 0 --offset 600 --to 604", exitOK, `from offset 600 through 603`)
			if err := run(); !strings.Contains(fmt.Sprint(err), "at offset 604") {
				t.Errorf("at a bad record after the range, the application returned %v", err)
			}
		})
	}
}
