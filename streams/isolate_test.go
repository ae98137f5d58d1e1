package streams_test

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

type (
	intList     = []int
	listStream  = streams.Stream[string, intList]
	listRecord  = streams.Record[string, intList]
	listContext = streams.ProcessorContext[string, intList]
)

// scribbler plays user code that overwrites everything it has received or returned. If it is
// disabled, it modifies nothing.
type scribbler struct {
	enabled bool
	held    []intList
}

// concat returns its arguments joined, and overwrites them and all lists that it has seen before.
func (s *scribbler) concat(lists ...intList) intList {
	result := slices.Concat(lists...)
	s.held = append(s.held, lists...)
	s.scribble()
	s.held = append(s.held, result)
	return result
}

func (s *scribbler) scribble() {
	for _, list := range s.held {
		for i := 0; s.enabled && i < len(list); i++ {
			list[i] = -1
		}
	}
}

func (s *scribbler) one(v intList) intList    { return s.concat(v) }
func (s *scribbler) two(a, b intList) intList { return s.concat(a, b) }

// reduce overwrites the previous aggregate, but does not retain the new one.
func (s *scribbler) reduce(sum, v intList) intList        { return slices.Clone(s.concat(sum, v)) }
func (s *scribbler) add(_ string, v, sum intList) intList { return s.reduce(sum, v) }

// key returns a key that is overwritten later. It only borrows v.
func (s *scribbler) key(_ string, v intList) intList { return s.concat(intList{v[0] % 2}) }

func keepList(string, intList) bool { return true }

// scribblingProcessor passes every value that it can reach to a scribbler.
type scribblingProcessor struct {
	*scribbler
	open    func(*listContext)
	values  *streams.KeyValueHandle[string, intList]
	windows *streams.WindowHandle[string, intList]
	view    *streams.TableView[string, intList]
}

func (p *scribblingProcessor) Init(c *listContext) error { p.open(c); return nil }

func (p *scribblingProcessor) Process(c *listContext, r listRecord) error {
	stored, _, _ := p.values.Get(r.Key)
	windowed, _, _ := p.windows.Get(r.Key, time.UnixMilli(0))
	row, _, _ := p.view.Get(r.Key)
	all := []intList{stored, windowed, row, r.Value}
	for _, rows := range []iter.Seq2[streams.KeyValue[string, intList], error]{
		p.values.All(), p.view.All(), p.values.Range("a", "z"),
	} {
		for row := range rows {
			all = append(all, row.Value)
		}
	}
	for row := range p.windows.Fetch(r.Key, time.UnixMilli(0), time.UnixMilli(0)) {
		all = append(all, row.Value)
	}
	_ = p.values.Put(r.Key, r.Value) // JSON cannot fail here
	_ = p.windows.Put(r.Key, time.UnixMilli(0), r.Value)
	r.Value = p.concat(all...)
	c.Forward(r)
	p.scribble()
	return nil
}

// scribbledTopology uses each kind of operator, with functions of s, and writes all results to "out".
func scribbledTopology(s *scribbler) *streams.Builder {
	b := streams.NewBuilder().UseJSON()
	lists := serde.JSON[intList]()
	in := streams.Source(b, "in", serde.String, lists).WithTimestampExtractor(func(_ string, v intList) time.Time {
		return time.UnixMilli(int64(v[0]))
	})
	byKey := in.GroupByKey()
	table := in.ToTable()
	initial := func() intList { return s.concat(intList{0}) }
	windowed := func(t streams.Table[streams.Windowed[string], intList]) listStream {
		return streams.MapKeys(t.ToStream(), func(w streams.Windowed[string]) string { return fmt.Sprint(w) })
	}
	values := streams.NewKeyValueStore("values", serde.String, lists)
	windows := streams.NewWindowStore("windows", serde.String, lists, time.Hour, time.Hour)
	processed := streams.ProcessValues(in, func() streams.Processor[string, intList, string, intList] {
		p := &scribblingProcessor{scribbler: s}
		p.open = func(c *listContext) {
			p.values = values.Open(c)
			p.windows = windows.Open(c)
			p.view = table.Open(c)
		}
		return p
	}, streams.WithStores(values, windows, table))
	global := streams.GlobalTableSource(b, "global", serde.String, lists)
	regrouped := streams.GroupTable(table, func(_ string, v intList) (string, intList) { return "all", s.concat(v) })
	sums := byKey.Reduce(s.reduce, streams.Named("sums"), streams.EmitEach())
	sessions := streams.ReduceSessions(byKey, streams.Session(time.Second, streams.Grace(0)), s.reduce)
	for _, out := range []listStream{
		sums.Suppress(2 * time.Millisecond).ToStream(),
		sums.Filter(keepList, streams.Materialized("kept")).ToStream(),
		streams.Join(sums.ToStream(), in, streams.Within(time.Second, streams.Grace(0)), s.two),
		windowed(streams.JoinTables(sessions, streams.MapTable(sessions, s.one), s.two)),
		in.Filter(keepList), in.Peek(func(_ string, v intList) { s.concat(v) }), in.Split().Branch("", keepList), processed,
		streams.MapValues(in, s.one).ToTable(streams.Materialized("mapped")).ToStream(),
		streams.Map(in, func(k string, v intList) (string, intList) { return k, s.concat(v) }),
		streams.MapKeys(streams.GroupBy(in, s.key).Reduce(s.reduce, streams.Named("parity")).ToStream(),
			func(k intList) string { return fmt.Sprint(k) }),
		streams.FlatMapValues(in,
			func(v intList) iter.Seq[intList] { return slices.Values([]intList{s.concat(v)}) }).ToTable(
			streams.Materialized("flat")).ToStream(),
		streams.MapValues(byKey.Reduce(s.reduce).ToStream(), s.one),
		streams.Aggregate(byKey, initial, s.add).WithValueSerde(lists).Filter(keepList).ToStream(),
		streams.Cogroup(byKey, s.add).Aggregate(initial).WithValueSerde(lists).ToStream(),
		windowed(streams.ReduceWindows(byKey, streams.Hopping(4*time.Millisecond, 2*time.Millisecond, streams.Grace(0)),
			s.reduce)),
		windowed(streams.AggregateWindows(byKey, streams.Sliding(2*time.Millisecond, streams.Grace(0)), initial,
			s.add).WithValueSerde(lists)),
		windowed(streams.AggregateSessions(byKey, streams.Session(time.Second, streams.Grace(0)), initial, s.add,
			s.add).WithValueSerde(lists)),
		streams.MapTable(table, s.one).ToStream(),
		streams.AggregateTable(regrouped, initial, s.add, s.add).WithValueSerde(lists).ToStream(),
		streams.JoinTable(in, table, s.two), streams.Join(in, in, streams.Within(time.Second, streams.Grace(0)), s.two),
		streams.JoinTables(table, streams.MapTable(table, s.one), s.two).ToStream(),
		streams.JoinGlobal(in, global, func(k string, _ intList) string { return k }, s.two),
	} {
		out.To("out")
	}
	return b
}

func newDriver(t *testing.T, b *streams.Builder, opts ...streamtest.Option) *streamtest.Driver {
	t.Helper()
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return streamtest.New(t, topology, opts...)
}

// TestUserCodeCannotChangeState checks that functions that overwrite their arguments and earlier
// results produce the same output as functions that do not.
func TestUserCodeCannotChangeState(t *testing.T) {
	run := func(scribble bool) (all []string) {
		d := newDriver(t, scribbledTopology(&scribbler{enabled: scribble}))
		lists := serde.JSON[intList]()
		in := streamtest.Input(d, "in", serde.String, lists)
		out := streamtest.Output(d, "out", serde.String, lists)
		streamtest.Input(d, "global", serde.String, lists).Send("k", intList{100})
		d.Advance(0)
		for n := 1; n <= 6; n++ {
			in.Send("k", intList{n})
			if n == 4 {
				d.Restart()
			} else if n%2 == 0 {
				d.Advance(0)
			}
		}
		for _, r := range out.All() {
			all = append(all, r.String())
		}
		return all
	}
	want, got := run(false), run(true)
	if len(want) < 100 || len(got) != len(want) {
		t.Fatalf("got %d records, and %d without modifications", len(got), len(want))
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("record %d is %s, want %s", i, got[i], want[i])
		}
	}
}

// TestSortingDownstreamOfAggregate keeps the last three values, and sorts them downstream as for a
// median.
func TestSortingDownstreamOfAggregate(t *testing.T) {
	b, lists := streams.NewBuilder().UseJSON(), serde.JSON[intList]()
	last := streams.Aggregate(streams.Source(b, "in", serde.String, serde.Int64).GroupByKey(), func() intList {
		return nil
	},
		func(_ string, n int64, last intList) intList { return append(last[max(0, len(last)-2):], int(n)) },
		streams.Materialized("last")).WithValueSerde(lists)
	streams.MapValues(last.ToStream(), func(v intList) intList { slices.Sort(v); return v }).To("out")
	d := newDriver(t, b)
	in := streamtest.Input(d, "in", serde.String, serde.Int64)
	for _, n := range []int64{9, 8, 7, 1, 2, 3} {
		in.Send("k", n)
		d.Advance(0)
	}
	if got := streamtest.Store(d, "last", serde.String, lists)["k"]; !slices.Equal(got, intList{1, 2, 3}) {
		t.Errorf("the store has %v", got)
	}
}

func TestDriverReportsModifiedRecords(t *testing.T) {
	t.Parallel()
	predicate := func(_ string, v intList) bool { v[0]++; return true }
	selector := func(k string, v intList) string { v[0]++; return k }
	left := func(l, _ intList) intList { return l }
	for name, build := range map[string]func(*streams.Builder, listStream){
		"Filter":       func(_ *streams.Builder, in listStream) { in.Filter(predicate) },
		"Branch":       func(_ *streams.Builder, in listStream) { in.Split().Branch("", predicate) },
		"Table.Filter": func(_ *streams.Builder, in listStream) { in.ToTable().Filter(predicate) },
		"GroupBy":      func(_ *streams.Builder, in listStream) { streams.GroupBy(in, selector) },
		"Deduplicate": func(_ *streams.Builder, in listStream) {
			streams.Deduplicate(in, selector, time.Hour, streams.Grace(0))
		},
		"CountDistinct": func(_ *streams.Builder, in listStream) { streams.CountDistinct(in.GroupByKey(), selector) },
		"TopValues": func(_ *streams.Builder, in listStream) {
			streams.TopValues(in.GroupByKey(), 1, func(v intList) int { return len(selector("", v)) })
		},
		"TopN": func(_ *streams.Builder, in listStream) {
			streams.TopN(in.ToTable(), 1, func(k string, v intList) (string, int) { return selector(k, v), 0 })
		},
		"JoinGlobal": func(b *streams.Builder, in listStream) {
			global := streams.GlobalTableSource(b, "global", serde.String, serde.JSON[intList]())
			streams.JoinGlobal(in, global, selector, left)
		},
		"JoinForeignKey": func(b *streams.Builder, in listStream) {
			right := streams.TableSource(b, "right", serde.String, serde.JSON[intList]())
			keyOf := func(k string, v intList) (string, bool) { return selector(k, v), true }
			streams.JoinForeignKey(in.ToTable(), right, keyOf, left)
		},
		"WithTimestampExtractor": func(_ *streams.Builder, in listStream) {
			in.WithTimestampExtractor(func(_ string, v intList) time.Time { v[0]++; return time.UnixMilli(1) })
		},
		"ToFunc": func(_ *streams.Builder, in listStream) {
			in.ToFunc(func(r listRecord) string { return selector("out", r.Value) })
		},
		"WithMulticast": func(_ *streams.Builder, in listStream) {
			in.To("out").WithMulticast(func(r listRecord, _ int) []int { r.Value[0]++; return nil })
		},
	} {
		b := streams.NewBuilder().UseJSON()
		build(b, streams.Source(b, "in", serde.String, serde.JSON[intList]()))
		d := newDriver(t, b, streamtest.OnFailure(func(streams.Failure) streams.FailureAction {
			return streams.Continue()
		}))
		textInput(d, "in").Send("k", "[1]")
		if err := d.Run(); !strings.Contains(fmt.Sprint(err), "has modified record.Value[0]") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
