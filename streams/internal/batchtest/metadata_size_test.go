package batchtest

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// longName returns a name like those of a ported application.
func longName(i int) streams.Option {
	return streams.Named(fmt.Sprintf("KSTREAM-REDUCE-STATE-STORE-%010d", i))
}

// addWindowedSums gives the sub-topology of s the given number of windowed aggregations.
func addWindowedSums(s *generatedStream, count int) {
	for i := range count {
		streams.ReduceWindows(s.GroupByKey(), streams.Tumbling(time.Second, streams.Grace(0)), sum, longName(i))
	}
}

func (r *generatedRun) committedOffsets() []cluster.Offset {
	offsets, err := r.cluster.AllOffsets(r.t.Context(), application)
	if err != nil || len(offsets) == 0 {
		r.t.Fatalf("the group has %d offsets, error %v", len(offsets), err)
	}
	for _, o := range offsets {
		if len(o.Metadata) > base64.StdEncoding.EncodedLen(offsetmeta.MaxBytes) {
			r.t.Errorf("the metadata of %v has %d characters, which brokers refuse", o.TopicPartition, len(o.Metadata))
		}
	}
	return offsets
}

// The view of a table keeps its pending updates only if its checkpoint is committed.
func TestLargeSubtopology(t *testing.T) {
	t.Parallel()
	for _, windows := range []int{18, 50} {
		in := newLoopInput(1, 100)
		table := in.table(0)
		addWindowedSums(derive(table.ToStream(), nil, "updates"), windows)
		r, _ := in.start(t, in.lookUpTwice(table))
		var log strings.Builder
		r.instances[0].config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.restartWithArrivalOrder(false)
		r.sendWithFaults()
		if err := r.compare(true, r.read); err != nil {
			t.Errorf("%d windows: %v", windows, err)
		}
		r.committedOffsets()
		if isLogged := strings.Contains(log.String(), "no room for all checks"); isLogged != (windows == 50) {
			t.Errorf("%d windows: the log reports omitted checks: %v", windows, isLogged)
		}
	}
}

func TestTooLargeSubtopologyDoesNotStart(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	r, _ := in.start(t, in.stream())
	large := newLoopInput(1, 0)
	addWindowedSums(large.stream(), 100)
	owner := r.instances[0]
	err := taskrunner.New(owner, buildPlan(t, large.b), owner.config).StartManual(t.Context())
	if !strings.Contains(fmt.Sprint(err), "split it with Repartition") {
		t.Errorf("the application starts with the error %v, want one about its size", err)
	}
}

// The clocks of removed operators stay in the metadata, but must give way to those of new ones.
func TestRemovedOperatorsLeaveRoom(t *testing.T) {
	t.Parallel()
	topology := func(version int) (loopInput, *generatedStream) {
		in := newLoopInput(1, 30)
		s := in.stream(0)
		for n := range 40 {
			name := streams.Materialized(fmt.Sprint("sums", version, "-", n))
			streams.ReduceWindows(s.GroupByKey(), streams.Tumbling(time.Second, streams.Grace(0)), sum, name)
		}
		return in, s
	}
	in, s := topology(0)
	r, _ := in.start(t, s)
	for version := 1; version <= 3; version++ {
		r.send(in.input[version-1])
		r.settle()
		r.committedOffsets()
		changed, s := topology(version)
		s.To("out")
		r.deploy(changed.b)
	}
}

// entrySizes returns the bytes that the unpacked entries of an offset take, by the first of the prefixes
// that their names have.
func entrySizes(o cluster.Offset, prefixes ...string) map[string]int {
	const headerBytes, lengthBytes, valueBytes = 13, 4, 8
	sizes := make(map[string]int)
	for b := offsetmeta.Decode(o.Metadata)[headerBytes:]; b[0] == 0; { // the progress starts with 0xff
		size := lengthBytes + int(binary.BigEndian.Uint32(b)) + valueBytes
		isPrefix := func(prefix string) bool { return strings.HasPrefix(string(b[lengthBytes:]), prefix) }
		if at := slices.IndexFunc(prefixes, isPrefix); at >= 0 {
			sizes[prefixes[at]] += size
		}
		b = b[size:]
	}
	return sizes
}

// The prefixes of the names of some entries.
const (
	retimingPrefix   = "%"
	inputTopicPrefix = offsetmeta.CheckpointPrefix + ">"
	watermarkPrefix  = "!"
	heldByPrefix     = "?"
)

// If only the first task omitted that a processor lowers timestamps, the others would rely on the opposite.
func TestAllTasksCommitRetiming(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream()
	addWindowedSums(s, 50)
	for range 5 {
		processWith(s.Stream, func(*valueContext, valueRecord) error { return nil })
	}
	r, _ := in.start(t, s)
	r.settle()
	var sizes []int
	for _, o := range r.committedOffsets() {
		sizes = append(sizes, entrySizes(o, retimingPrefix)[retimingPrefix])
	}
	if slices.Min(sizes) == 0 || slices.Min(sizes) != slices.Max(sizes) {
		t.Errorf("the tasks commit %v bytes about their processors", sizes)
	}
}

func TestRemovedOperatorsLeaveRoomForExtras(t *testing.T) {
	t.Parallel()
	topology := func(windows int) (loopInput, *generatedStream) {
		in := newLoopInput(1, 0)
		s := in.stream()
		for n := range windows {
			name := fmt.Sprint("sums-of-a-version-with-", windows, "-windows-", n)
			seconds := streams.Tumbling(time.Second, streams.Grace(0))
			streams.ReduceWindows(s.GroupByKey(), seconds, sum, streams.Named(name), streams.Materialized(name))
		}
		return in, s
	}
	in, s := topology(60)
	r, _ := in.start(t, s)
	extras := func() map[string]int {
		changed, s := topology(2)
		s.To("out")
		r.deploy(changed.b)
		r.sendAt("in0", keyOfPartition0(), 1000, 2000)
		r.settle()
		offsets := r.committedOffsets()
		first := offsets[slices.IndexFunc(offsets, func(o cluster.Offset) bool { return o.Partition == 0 })]
		return entrySizes(first, inputTopicPrefix, watermarkPrefix, heldByPrefix)
	}
	r.settle()
	got := extras()
	in, s = topology(2)
	r, _ = in.start(t, s)
	if want := extras(); len(want) != 3 || !maps.Equal(got, want) {
		t.Errorf("the extras take %v bytes, and %v without the removed operators", got, want)
	}
}

// The check at the start trusts the plan to name all clocks.
func TestPlanNamesAllClocks(t *testing.T) {
	t.Parallel()
	hashedEntry := regexp.MustCompile(`\x00\x09[*^]([0-9a-f]{8})`) // each clock and committed time has one
	found := 0
	for seed := range uint64(40) {
		g := generate(seed, scenario{loops: seed%2 == 0})
		r, plan := loopInput{generator: g}.start(t, g.source())
		r.instances[0].runUntilIdle()
		var planned []string
		for _, sub := range plan.Subs {
			names := slices.AppendSeq(slices.Clone(sub.CommittedTimes), maps.Keys(sub.Clocks))
			for name := range sub.Operators {
				if strings.HasPrefix(name, taskrunner.StreamTimeOperator) {
					names = append(names, name)
				}
			}
			for _, name := range names {
				planned = append(planned, fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(name))))
			}
		}
		offsets, _ := r.cluster.AllOffsets(t.Context(), application)
		for _, o := range offsets {
			for _, match := range hashedEntry.FindAllSubmatch(offsetmeta.Decode(o.Metadata), -1) {
				found++
				if !slices.Contains(planned, string(match[1])) {
					t.Errorf("seed %d: the plan lacks a clock of %v", seed, g)
				}
			}
		}
	}
	if found == 0 {
		t.Error("no task has committed a clock")
	}
}

// The names of the writers take all the room that the partition has for its producers.
func TestFullMetadataKeepsTheLastExtractedTime(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	var writers []textRun
	for _, letter := range []string{"a", "b", "c"} {
		writers = append(writers, r.startApplication(strings.Repeat(letter, 240), 1, copyPlan(t, "other", "in")))
	}
	b := streams.NewBuilder()
	in := textSource(b, "in").WithTimestampExtractor(minuteInValue)
	for i := range 25 {
		streams.CountWindows(byKey(in), streams.Tumbling(time.Minute, streams.Grace(0)), longName(i))
	}
	writeFinalCounts(byKey(in))
	r.start(1, buildPlan(t, b), textConfig())
	for m := range 4 {
		r.put("other", 0, minute(100+m), fmt.Sprint(m))
		for _, writer := range writers {
			writer.settle()
			r.settle()
			r.instances[0].restart()
		}
	}
	r.settle()
	r.expectCounted(3 * len(writers))
	r.committedOffsets()
}
