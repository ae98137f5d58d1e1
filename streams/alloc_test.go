package streams

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/serde"
)

// TestAllocations checks that a record passes through operators, a store and the output batch
// without allocating. Per-batch and per-commit allocations are amortized over the records (ST-P6).
//
// The test uses integers. Decoding a string or slice must allocate, because tables retain the value
// after its batch is released (ST-D2).
func TestAllocations(t *testing.T) {
	b := NewBuilder()
	numbers := Source(b, "numbers", serde.Int64, serde.Int64)
	twice := MapValues(numbers, func(n int64) int64 { return 2 * n })
	twice.GroupByKey().Count(Materialized("counts")).ToStream().To("counts")
	GroupBy(twice, func(_, n int64) int64 { return n % 10 }).Reduce(func(a, b int64) int64 { return a + b },
		Materialized("sums"))
	CountWindows(twice.GroupByKey(), Hopping(10*time.Millisecond, 5*time.Millisecond, Grace(0)),
		Materialized("windows"))
	empty := Source(b, "empty", serde.Int64, serde.Int64).ToTable(LoadByTime())
	JoinTable(twice, empty, func(n, _ int64) int64 { return n })
	s := newTestApp(t, b, 1, "numbers", "counts", "empty")
	const records = 100_000
	fill := func() {
		var next ident.Sequence
		for next < records {
			batch := record.NewBuilder(0)
			for range 10_000 {
				key, _ := serde.Int64.Append(nil, int64(next%50)) // never fails
				batch.Add(record.Record{Key: key, Value: key, Timestamp: 5})
				next++
			}
			built, err := batch.Build(nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.cluster.Produce(t.Context(), "", []cluster.Batch{
				{TopicPartition: moldau.TopicPartition{Topic: "numbers"}, Records: built},
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill()
	s.processAll()
	fill()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s.processAll()
	runtime.ReadMemStats(&after)
	if n := float64(after.Mallocs-before.Mallocs) / records; n > 0.02 {
		t.Errorf("%.3f allocations per record", n)
	}
}

// closedWindowProbe is a processor that measures the allocations of a lookup in a closed window.
type closedWindowProbe struct {
	table       Table[Windowed[int64], int64]
	view        *TableView[Windowed[int64], int64]
	allocations float64
}

func (p *closedWindowProbe) Init(c *ProcessorContext[int64, int64]) error {
	p.view = p.table.Open(c)
	return nil
}

func (p *closedWindowProbe) Process(_ *ProcessorContext[int64, int64], r Record[int64, int64]) (err error) {
	p.allocations = testing.AllocsPerRun(100, func() {
		if n, ok, getErr := p.view.Get(newWindowed(r.Key, 0, 0)); n != r.Value || !ok || getErr != nil {
			err = fmt.Errorf("lookup of the first window = %d, %t, %w", n, ok, getErr)
		}
	})
	return err
}

// TestClosedWindowAllocations checks that looking up an uncached window allocates only to box its key.
func TestClosedWindowAllocations(t *testing.T) {
	b := NewBuilder()
	p := &closedWindowProbe{
		table: CountWindows(Source(b, "in", serde.Int64, serde.Int64).GroupByKey(),
			Tumbling(10*time.Millisecond, Grace(0)), Retention(time.Hour)),
		allocations: -1,
	}
	Process(Source(b, "ask", serde.Int64, serde.Int64),
		func() Processor[int64, int64, int64, int64] { return p }, WithStores(p.table))
	s := newTestApp(t, b, 1, "in", "ask")
	number := func(n int64) []byte {
		b, _ := serde.Int64.Append(nil, n) // never fails
		return b
	}
	for _, at := range []moldau.Timestamp{5, 100} {
		s.send("in", 0, record.Record{Key: number(1), Value: number(0), Timestamp: at})
		s.processAll()
	}
	s.send("ask", 0, record.Record{Key: number(1), Value: number(1), Timestamp: 101})
	s.processAll()
	var key data.Value
	want := testing.AllocsPerRun(100, func() { key = box(newWindowed(key.Int64(), 0, 0)) })
	if p.allocations != want || want > 2 {
		t.Errorf("%v allocations, of which %v box the key", p.allocations, want)
	}
}

func TestMapperCopiesOnlySharedValues(t *testing.T) {
	t.Parallel()
	for _, sibling := range []string{"none", "of the filter", "of the mapper"} {
		var decoded, mapped *int
		b := NewBuilder()
		in := Source(b, "in", serde.String, serde.JSON[[]int]())
		filtered := in.Filter(func(_ string, v []int) bool {
			decoded = &v[0]
			return true
		})
		MapValues(filtered, func(v []int) int {
			mapped = &v[0]
			return 0
		})
		switch sibling {
		case "of the filter":
			in.To("out")
		case "of the mapper":
			filtered.To("out")
		}
		s := newTestApp(t, b, 1, "in", "out")
		s.sendAll("in", "k=[1]@1")
		s.processAll()
		if isCopy := mapped != decoded; isCopy != (sibling != "none") {
			t.Errorf("sibling %s: copied is %t", sibling, isCopy)
		}
	}
}
