package streams

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

// bufferingTopologies are topologies whose operators keep what has to wait, for the topics in, other and out.
var bufferingTopologies = map[string]func(b *Builder, in, other Stream[string, string]){
	"sessions": func(_ *Builder, in, _ Stream[string, string]) {
		CountSessions(in.GroupByKey(), Session(millis(20), Grace(millis(30))), EmitEach()).ToStream().To("out")
	},
	"final sessions": func(_ *Builder, in, _ Stream[string, string]) {
		CountSessions(in.GroupByKey(), Session(millis(20), Grace(millis(30))), EmitFinal()).ToStream().To("out")
	},
	"sliding windows": func(_ *Builder, in, _ Stream[string, string]) {
		CountWindows(in.GroupByKey(), Sliding(millis(20), Grace(millis(30))), EmitEach()).ToStream().To("out")
	},
	"final sliding windows": func(_ *Builder, in, _ Stream[string, string]) {
		CountWindows(in.GroupByKey(), Sliding(millis(20), Grace(millis(30))), EmitFinal()).ToStream().To("out")
	},
	"final hopping windows": func(_ *Builder, in, _ Stream[string, string]) {
		CountWindows(in.GroupByKey(), Hopping(millis(20), millis(5), Grace(millis(30))), EmitFinal()).ToStream().To("out")
	},
	"join": func(_ *Builder, in, other Stream[string, string]) {
		Join(in, other, Between(millis(5), millis(25), Grace(millis(30))), func(a, b string) string { return a + b }).To("out")
	},
	"outer join": func(_ *Builder, in, other Stream[string, string]) {
		OuterJoin(in, other, Between(millis(5), millis(25), Grace(millis(30))), func(a, b Opt[string]) string { return fmt.Sprint(a, b) }).To("out")
	},
	"suppressed": func(_ *Builder, in, _ Stream[string, string]) {
		in.ToTable(EmitEach()).Suppress(millis(40)).ToStream().To("out")
	},
	"a few suppressed": func(_ *Builder, in, _ Stream[string, string]) {
		in.ToTable(EmitEach()).Suppress(millis(40), MaxRecords(30)).ToStream().To("out")
	},
	"suppressed windows": func(_ *Builder, in, _ Stream[string, string]) {
		SuppressUntilWindowCloses(CountWindows(in.GroupByKey(), Tumbling(millis(20), Grace(millis(30))), EmitEach())).ToStream().To("out")
	},
}

// TestEvictionPreservesResults (P-2): what waits for its time leaves memory when there is too much of it, and comes back: the results are the same,
// record by record, also when the process is killed and started again with its store or without it. (E1)
func TestEvictionPreservesResults(t *testing.T) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(bufferingTopologies)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(3) {
				outputs := make(map[string][]string)
				modes := []string{"roomy", "tight", "tight and killed"}
				if !strings.Contains(name, "join") { // where it matters which records are there to be chosen from
					modes = append(modes, "in one commit")
				}
				for _, mode := range modes {
					b := NewBuilder()
					bufferingTopologies[name](b, stringSource(b, "in"), stringSource(b, "other"))
					s := newTestApp(t, b, 1, "in", "other", "out")
					if mode != "roomy" {
						s.config.CacheBytes = 3000
						s.restart()
					}
					r := rand.New(rand.NewPCG(seed, 0))
					for i := range 60 {
						for range r.IntN(12) {
							at := moldau.Timestamp(i*4 + r.IntN(50))
							s.send([]string{"in", "other"}[r.IntN(2)], 0, record.Record{Key: fmt.Append(nil, "key", r.IntN(40)), Value: fmt.Append(nil, i), Timestamp: at})
						}
						killRoll := r.IntN(12)
						if mode == "in one commit" && i < 59 {
							continue
						}
						if s.processAll(); mode == "tight and killed" && killRoll < 2 {
							s.kill()
							if killRoll == 0 {
								s.config.Engine = state.NewMemory()
							}
							s.restart()
						}
					}
					s.checkStores()
					for _, one := range s.read("out") {
						outputs[mode] = append(outputs[mode], fmt.Sprintf("%x=%x@%d", one.Key, one.Value, one.Timestamp))
					}
				}
				if len(outputs["roomy"]) < 20 {
					t.Fatalf("only %d records came out", len(outputs["roomy"]))
				}
				for _, mode := range modes[1:] {
					if have, want := outputs[mode], outputs["roomy"]; !slices.Equal(have, want) {
						n := 0
						for n < min(len(have), len(want)) && have[n] == want[n] {
							n++
						}
						t.Fatalf("seed %d, %s: %d records, want %d; from the %dth on\n%s\nwant\n%s", seed, mode, len(have), len(want), n,
							strings.Join(have[n:min(n+5, len(have))], " "), strings.Join(want[n:min(n+5, len(want))], " "))
					}
				}
			}
		})
	}
}

// TestMemoryIsBounded (P-2): what waits is ten times what a process may hold, and the heap stays near to what the configuration says. It is not
// parallel: the heap is that of all tests.
func TestMemoryIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes a hundred megabytes")
	}
	const (
		rounds, perRound, valueSize = 40, 1000, 1000
		cache                       = 4 << 20
	)
	for name, build := range map[string]func(b *Builder, in Stream[string, string]){
		"sessions": func(_ *Builder, in Stream[string, string]) {
			ReduceSessions(in.GroupByKey(), Session(millis(20)), func(_, v string) string { return v }, EmitFinal()).ToStream().To("out")
		},
		"join": func(b *Builder, in Stream[string, string]) {
			OuterJoin(in, stringSource(b, "other"), Within(millis(20)), func(a, b Opt[string]) string { return "" }).To("out")
		},
		"suppressed": func(_ *Builder, in Stream[string, string]) {
			in.ToTable(EmitEach()).Suppress(millis(20)).ToStream().To("out")
		},
	} {
		b := NewBuilder()
		build(b, stringSource(b, "in"))
		s := newTestApp(t, b, 1, "in", "other", "out")
		engine, err := disk.Open(t.TempDir(), disk.Options{CacheBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		holder := &struct{ state.Engine }{engine}
		s.config.Engine, s.config.CacheBytes = holder, cache
		s.restart()
		before := heapBytes()
		for i := range rounds {
			in := record.NewBuilder(0)
			for n := range perRound { // of the same time, so that nothing is ever over
				in.Add(record.Record{Key: fmt.Append(nil, "key", i*perRound+n), Value: bytes.Repeat([]byte{'v'}, valueSize), Timestamp: 1})
			}
			batch, err := in.Build(nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.cluster.Produce(t.Context(), "", []cluster.Batch{{TopicPartition: moldau.TopicPartition{Topic: "in"}, Records: batch}}); err != nil {
				t.Fatal(err)
			}
			s.processAll()
			s.cluster.DeleteAllRecords()
		}
		s.kill()
		if err := engine.Close(); err != nil { // what the engine has in memory is its own affair
			t.Fatal(err)
		}
		holder.Engine, engine = nil, nil
		if grown := heapBytes() - before; grown > 3*cache {
			t.Errorf("%s: %d MB that wait take %d MB of memory", name, rounds*perRound*valueSize>>20, grown>>20)
		}
		runtime.KeepAlive(s)
	}
}

// TestExpiredKeysAreEvicted: keys of which nothing waits any more leave memory as fast as others come, long before there is too much in it. It is
// not parallel either.
func TestExpiredKeysAreEvicted(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	const rounds = 1000
	b := NewBuilder()
	Join(stringSource(b, "in"), stringSource(b, "other"), Within(millis(20)), func(a, b string) string { return "" }).To("out")
	s := newTestApp(t, b, 1, "in", "other", "out")
	r, keys, early := rand.New(rand.NewPCG(1, 0)), 0, 0
	for i := range rounds {
		for range []int{10, 400}[r.IntN(2)] { // commits differ in size
			one := record.Record{Key: fmt.Append(nil, "key", keys), Value: []byte("v"), Timestamp: moldau.Timestamp(10 * i)}
			s.send("in", 0, one)
			s.send("other", 0, one)
			keys++
		}
		s.processAll()
		s.cluster.DeleteAllRecords()
		if i == rounds/5 {
			early = heapBytes()
		}
	}
	if grown := heapBytes() - early; grown > 1<<20 {
		t.Errorf("after %d keys, of which few are still waited for, %d KB more are in memory than after a fifth of them", keys, grown>>10)
	}
	runtime.KeepAlive(s)
}

func heapBytes() int {
	runtime.GC()
	runtime.GC() // what the first has finalized
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
