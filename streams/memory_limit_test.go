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

// bufferingTopologies are topologies whose operators buffer records. They use the topics in, other
// and out.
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
		CountWindows(in.GroupByKey(), Hopping(millis(20), millis(5), Grace(millis(30))),
			EmitFinal()).ToStream().To("out")
	},
	"join": func(_ *Builder, in, other Stream[string, string]) {
		Join(in, other, Between(millis(5), millis(25), Grace(millis(30))), func(a, b string) string {
			return a + b
		}).To("out")
	},
	"outer join": func(_ *Builder, in, other Stream[string, string]) {
		OuterJoin(in, other, Between(millis(5), millis(25), Grace(millis(30))), func(a, b Opt[string]) string {
			return fmt.Sprint(a, b)
		}).To("out")
	},
	"suppressed": func(_ *Builder, in, _ Stream[string, string]) {
		in.ToTable(EmitEach()).Suppress(millis(40)).ToStream().To("out")
	},
	"suppressed with a record limit": func(_ *Builder, in, _ Stream[string, string]) {
		in.ToTable(EmitEach()).Suppress(millis(40), MaxRecords(30)).ToStream().To("out")
	},
	"suppressed windows": func(_ *Builder, in, _ Stream[string, string]) {
		SuppressUntilWindowCloses(CountWindows(in.GroupByKey(), Tumbling(millis(20), Grace(millis(30))),
			EmitEach())).ToStream().To("out")
	},
}

// TestEvictionPreservesResults checks that the output is identical, record by record, when buffered
// state is evicted from a small cache and reloaded, and when the instance is killed and restarted
// with or without its local state (ST-P2, INV-E1).
func TestEvictionPreservesResults(t *testing.T) {
	t.Parallel()
	for _, name := range slices.Sorted(maps.Keys(bufferingTopologies)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(3) {
				outputs := make(map[string][]string)
				modes := []string{"large cache", "small cache", "small cache with kills"}
				if !strings.Contains(name, "join") { // join output depends on which inputs are available
					modes = append(modes, "in one commit")
				}
				for _, mode := range modes {
					b := NewBuilder()
					bufferingTopologies[name](b, stringSource(b, "in"), stringSource(b, "other"))
					s := newTestApp(t, b, 1, "in", "other", "out")
					if mode != "large cache" {
						s.config.CacheBytes = 3000
						s.restart()
					}
					r := rand.New(rand.NewPCG(seed, 0))
					for i := range 60 {
						for range r.IntN(12) {
							at := moldau.Timestamp(i*4 + r.IntN(50))
							s.send([]string{"in", "other"}[r.IntN(2)], 0, record.Record{
								Key:       fmt.Append(nil, "key", r.IntN(40)),
								Value:     fmt.Append(nil, i),
								Timestamp: at,
							})
						}
						killRoll := r.IntN(12)
						if mode == "in one commit" && i < 59 {
							continue
						}
						s.processAll()
						if mode == "small cache with kills" && killRoll < 2 {
							s.kill()
							if killRoll == 0 {
								s.config.Engine = state.NewMemory()
							}
							s.restart()
						}
					}
					s.checkStores()
					for _, one := range s.read("out") {
						outputs[mode] = append(outputs[mode],
							fmt.Sprintf("%x=%x@%d", one.Key, one.Value, one.Timestamp))
					}
				}
				if len(outputs["large cache"]) < 20 {
					t.Fatalf("only %d output records", len(outputs["large cache"]))
				}
				for _, mode := range modes[1:] {
					if have, want := outputs[mode], outputs["large cache"]; !slices.Equal(have, want) {
						n := 0
						for n < min(len(have), len(want)) && have[n] == want[n] {
							n++
						}
						t.Fatalf("seed %d, %s: %d records, want %d; from the %dth on\n%s\nwant\n%s",
							seed, mode, len(have), len(want), n,
							strings.Join(have[n:min(n+5, len(have))], " "),
							strings.Join(want[n:min(n+5, len(want))], " "))
					}
				}
			}
		})
	}
}

// TestMemoryIsBounded buffers ten times the cache size and checks that the heap stays near the
// configured limit (ST-P2). It measures the process heap, so it cannot run in parallel.
func TestMemoryIsBounded(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 100 MB")
	}
	const (
		rounds, perRound, valueSize = 40, 1000, 1000
		cache                       = 4 << 20
	)
	for name, build := range map[string]func(b *Builder, in Stream[string, string]){
		"sessions": func(_ *Builder, in Stream[string, string]) {
			ReduceSessions(in.GroupByKey(), Session(millis(20), Grace(0)), func(_, v string) string { return v },
				EmitFinal()).ToStream().To("out")
		},
		"join": func(b *Builder, in Stream[string, string]) {
			OuterJoin(in, stringSource(b, "other"), Within(millis(20), Grace(0)), func(a, b Opt[string]) string {
				return ""
			}).To("out")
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
			for n := range perRound { // one timestamp, so that nothing expires
				in.Add(record.Record{
					Key:       fmt.Append(nil, "key", i*perRound+n),
					Value:     bytes.Repeat([]byte{'v'}, valueSize),
					Timestamp: 1,
				})
			}
			batch, err := in.Build(nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.cluster.Produce(t.Context(), "", []cluster.Batch{
				{TopicPartition: moldau.TopicPartition{Topic: "in"}, Records: batch},
			}); err != nil {
				t.Fatal(err)
			}
			s.processAll()
			s.cluster.DeleteAllRecords()
		}
		s.kill()
		if err := engine.Close(); err != nil { // exclude the engine's own memory
			t.Fatal(err)
		}
		holder.Engine, engine = nil, nil
		if grown := heapBytes() - before; grown > 3*cache {
			t.Errorf("%s: %d MB of buffered records use %d MB of heap", name, rounds*perRound*valueSize>>20, grown>>20)
		}
		runtime.KeepAlive(s)
	}
}

// TestExpiredKeysAreEvicted checks that keys without live entries leave the cache as fast as new
// keys arrive, well before the cache is full. It measures the process heap, so it cannot run in
// parallel.
func TestExpiredKeysAreEvicted(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	const rounds = 1000
	b := NewBuilder()
	Join(stringSource(b, "in"), stringSource(b, "other"), Within(millis(20), Grace(0)), func(a, b string) string {
		return ""
	}).To("out")
	s := newTestApp(t, b, 1, "in", "other", "out")
	r := rand.New(rand.NewPCG(1, 0))
	keys := 0
	early := 0
	for i := range rounds {
		for range []int{10, 400}[r.IntN(2)] { // commits differ in size
			one := record.Record{
				Key:       fmt.Append(nil, "key", keys),
				Value:     []byte("v"),
				Timestamp: moldau.Timestamp(10 * i),
			}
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
		t.Errorf("after %d mostly expired keys, the heap is %d KB larger than after the first fifth", keys, grown>>10)
	}
	runtime.KeepAlive(s)
}

func heapBytes() int {
	runtime.GC()
	runtime.GC() // collects the objects that the first cycle finalized
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
