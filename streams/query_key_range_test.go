package streams

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

// keyScanner has the scans that stores, table views and interactive queries share.
type keyScanner interface {
	All(...ScanOption) iter.Seq2[KeyValue[string, string], error]
	Range(low, high string, opts ...ScanOption) iter.Seq2[KeyValue[string, string], error]
	Prefix(string, ...ScanOption) iter.Seq2[KeyValue[string, string], error]
}

// edgeKey returns a short key, possibly empty, of the lowest and highest bytes.
func edgeKey(r *rand.Rand) string {
	key := ""
	for range r.IntN(4) {
		key += []string{"\x00", "a", "\xfe", "\xff"}[r.IntN(4)]
	}
	return key
}

// checkScans compares one scan of each kind, in both directions, with the sorted rows.
func checkScans(t *testing.T, r *rand.Rand, name string, s keyScanner, rows map[string]string) {
	low := edgeKey(r)
	high := edgeKey(r)
	for _, opts := range [][]ScanOption{nil, {Reverse()}} {
		check := func(scan string, got iter.Seq2[KeyValue[string, string], error], selects func(string) bool) {
			var want []string
			for _, key := range slices.Sorted(maps.Keys(rows)) {
				if selects(key) {
					want = append(want, key+"="+rows[key])
				}
			}
			if opts != nil {
				slices.Reverse(want)
			}
			if text := queryText(got); text != strings.Join(want, " ") && !t.Failed() {
				t.Errorf("%s: %s with %q, %q and %v is\n%q, want\n%q", name, scan, low, high, opts, text, want)
			}
		}
		check("All", s.All(opts...), func(string) bool { return true })
		check("Range", s.Range(low, high, opts...), func(key string) bool { return low <= key && key < high })
		check("Prefix", s.Prefix(low, opts...), func(key string) bool { return strings.HasPrefix(key, low) })
	}
}

// processorFunc is a processor without state of its own.
type processorFunc func(*stringContext, Record[string, string]) error

func (f processorFunc) Process(c *stringContext, r Record[string, string]) error { return f(c, r) }

func (f processorFunc) supply() Processor[string, string, string, string] { return f }

func forEachEngine(t *testing.T, test func(t *testing.T, newEngine func() state.Engine)) {
	t.Run("memory", func(t *testing.T) { test(t, func() state.Engine { return state.NewMemory() }) })
	t.Run("disk", func(t *testing.T) {
		if testing.Short() {
			t.Skip("opens several databases")
		}
		test(t, func() state.Engine {
			engine := mustQuery(disk.Open(t.TempDir(), disk.Options{}))
			t.Cleanup(func() { _ = engine.Close() })
			return engine
		})
	})
}

// TestScansInProcessor scans a mix of committed, evicted, uncommitted and deleted entries.
func TestScansInProcessor(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	forEachEngine(t, func(t *testing.T, newEngine func() state.Engine) {
		r := rand.New(rand.NewPCG(1, 1))
		rows := make(map[string]string)
		b := NewBuilder()
		store := NewKeyValueStore("rows", serde.String, serde.String)
		in := stringSource(b, "in")
		table := in.ToTable()
		short := table.Filter(func(k, _ string) bool { return len(k) < 2 })
		joined := OuterJoinTables(short, table, func(_, v Opt[string]) string { return v.value })
		checked := 0
		check := processorFunc(func(c *stringContext, in Record[string, string]) (err error) {
			handle := store.Open(c)
			if in.NullValue {
				delete(rows, in.Key)
				err = handle.Delete(in.Key)
			} else {
				rows[in.Key] = in.Value
				err = handle.Put(in.Key, in.Value)
			}
			checkScans(t, r, "store", handle, rows)
			checkScans(t, r, "joined tables", joined.Open(c), rows)
			checked++
			return err
		})
		Process(in, check.supply, WithStores(store, joined))
		s := newTestApp(t, b, 1, "in")
		for i := range 300 {
			if i%100 == 0 {
				s.processAll()
				s.kill()
				s.config.Engine = newEngine()
				s.config.CacheBytes = 8 << 10
				s.restart()
			}
			update := record.Record{Key: []byte(edgeKey(r)), Timestamp: 1}
			if r.IntN(3) > 0 {
				update.Value = fmt.Append(nil, i)
			}
			s.send("in", 0, update)
			if r.IntN(10) == 0 {
				s.processAll()
			}
		}
		s.processAll()
		if checked != 300 {
			t.Errorf("%d records were checked", checked)
		}
	})
}

// TestScansInQueries scans three partitions of a store that has other stores on either side.
func TestScansInQueries(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	forEachEngine(t, func(t *testing.T, newEngine func() state.Engine) {
		b := NewBuilder()
		in := stringSource(b, "in")
		names := []string{"one", "two", "three"}
		for _, name := range names {
			in.ToTable(Materialized(name))
		}
		CountWindows(in.GroupByKey(), Tumbling(millis(10), Grace(0)), Materialized("windows"), Retention(time.Hour))
		s := newQueriedApp(t, b, "in")
		s.kill()
		s.config.Engine = newEngine()
		s.restart()
		s.queried.instance.Store(s.app)
		r := rand.New(rand.NewPCG(2, 2))
		rows := make(map[string]string)
		for i := range 60 {
			key := edgeKey(r) + "\xff"
			rows[key] = fmt.Sprint(i)
			s.sendKeyed("in", fmt.Sprintf("%s=%d@%d", key, i, i))
		}
		s.processAll()
		for i := range 150 {
			name := names[i%3]
			checkScans(t, r, name, mustQuery(QueryKeyValue[string, string](s.queried, name)), rows)
		}
		var starts []int64
		windows := mustQuery(QueryWindows[string, int64](s.queried, "windows"))
		for row := range windows.Fetch("\xff", data.TimeOf(0), data.TimeOf(60), Reverse()) {
			starts = append(starts, -row.Key.Start.UnixMilli())
		}
		if len(starts) < 3 || !slices.IsSorted(starts) {
			t.Errorf("the negated starts of a reverse fetch are %v", starts)
		}
	})
}
