package batchtest

import (
	"errors"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func (r *generatedRun) expectLate(want int) {
	r.t.Helper()
	if got := r.metricTotal("late_records_total"); got != want {
		r.t.Errorf("%d records are late, want %d", got, want)
	}
}

// expectLateByDeletion is like expectLate, but ignores the lookups that have seen a later update.
func (r *generatedRun) expectLateByDeletion(want int) {
	r.t.Helper()
	r.expectLate(want + r.countOutOfOrder())
}

// storeAccess is a processor that calls itself for each record.
type storeAccess func(c *numberContext, r numberRecord) error

func (storeAccess) Init(*numberContext) error                        { return nil }
func (f storeAccess) Process(c *numberContext, r numberRecord) error { return f(c, r) }

func access(s *generatedStream, store streams.ProcessOption, f storeAccess) *generatedStream {
	supplier := func() streams.Processor[string, int64, string, int64] { return f }
	return &generatedStream{Stream: streams.ProcessValues(s.Stream, supplier, store)}
}

func firstError[T any](rows iter.Seq2[T, error]) error {
	for _, err := range rows {
		if err != nil {
			return err
		}
	}
	return nil
}

// storeReader returns a topology in which the records of in1 read what those of in0 have written.
type storeReader = func(in loopInput) *generatedStream

const readLife = 100 * time.Millisecond

func readersOfExpiringRows() map[string]storeReader {
	ttl := streams.TimeToLive(readLife)
	return map[string]storeReader{
		"table": func(in loopInput) *generatedStream {
			t := in.table(0, ttl)
			return lookUp(in.stream(), t)
		},
		"stored filter": func(in loopInput) *generatedStream {
			t := in.table(0, ttl)
			t.Table = t.Filter(func(string, int64) bool { return true }, streams.Materialized("filtered"))
			return lookUp(in.stream(), t)
		},
		"table, twice for one record": func(in loopInput) *generatedStream {
			t := in.table(0, ttl)
			return lookUp(in.stream(), generatedTable{Table: streams.JoinTables(t.Table, t.Table, pair)})
		},
		"scan of a table": func(in loopInput) *generatedStream {
			t := in.table(0, ttl)
			return access(in.stream(), streams.WithStores(t.Table), func(c *numberContext, _ numberRecord) error {
				return firstError(t.Open(c).All())
			})
		},
		"version of a table": func(in loopInput) *generatedStream {
			t := in.table(0, streams.Versioned(readLife))
			return access(in.stream(), streams.WithStores(t.Table), func(c *numberContext, r numberRecord) error {
				_, _, err := t.Open(c).GetAsOf(r.Key, r.Time())
				return err
			})
		},
		"versioned store": func(in loopInput) *generatedStream {
			store := streams.NewVersionedStore("seen", serde.String, serde.Int64, readLife)
			return access(in.bothStreams(), streams.WithStores(store), func(c *numberContext, r numberRecord) error {
				versions := store.Open(c)
				_, _, err1 := versions.GetAsOf(r.Key, r.Time())
				_, _, err2 := versions.GetAsOf(r.Key, r.Time().Add(-2*readLife)) // no record finds this version
				var err3 error
				if topic, _, _, _ := c.RecordMetadata(); topic == "in0" {
					_, err3 = versions.Put(r.Key, r.Time(), r.Value)
				}
				return errors.Join(err1, err2, err3)
			})
		},
		"key-value store": func(in loopInput) *generatedStream {
			store := streams.NewKeyValueStore("seen", serde.String, serde.Int64, ttl)
			return access(in.bothStreams(), streams.WithStores(store), func(c *numberContext, r numberRecord) error {
				if _, _, err := store.Open(c).Get(r.Key); err != nil {
					return err
				}
				return store.Open(c).Put(r.Key, r.Value)
			})
		},
	}
}

func (in loopInput) bothStreams() *generatedStream {
	return &generatedStream{Stream: in.stream().Merge(in.stream().Stream)}
}

func readersOfExpiringWindows() map[string]storeReader {
	written := time.UnixMilli(1000)
	session := streams.Windowed[string]{Key: "a", Start: written, End: written}
	fetchFrom := func(in loopInput, t windowedTable) *generatedStream {
		return access(in.stream(), streams.WithStores(t), func(c *numberContext, r numberRecord) error {
			return firstError(streams.FetchWindows(t.Open(c), r.Key, written, r.Time()))
		})
	}
	windowStore := func(read func(*streams.WindowHandle[string, int64]) error) storeReader {
		return func(in loopInput) *generatedStream {
			store := streams.NewWindowStore("seen", serde.String, serde.Int64, 0, readLife)
			return access(in.bothStreams(), streams.WithStores(store), func(c *numberContext, r numberRecord) error {
				if err := store.Open(c).Put(r.Key, r.Time(), r.Value); err != nil {
					return err
				}
				return read(store.Open(c))
			})
		}
	}
	sessionStore := func(read func(*streams.SessionHandle[string, int64]) error) storeReader {
		return func(in loopInput) *generatedStream {
			store := streams.NewSessionStore("seen", serde.String, serde.Int64, readLife)
			return access(in.bothStreams(), streams.WithStores(store), func(c *numberContext, r numberRecord) error {
				own := streams.Windowed[string]{Key: r.Key, Start: r.Time(), End: r.Time()}
				if err := store.Open(c).Put(own, r.Value); err != nil {
					return err
				}
				return read(store.Open(c))
			})
		}
	}
	return map[string]storeReader{
		"top rows": func(in loopInput) *generatedStream {
			t, rowOf := windowSums(in.stream())
			rank := func(key string, v int64) (string, int64) { return key, v }
			top := streams.TopNWindows(t, 1, rank).WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
			best := streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
			return lookUpPrevious(in.stream(), best, rowOf)
		},
		"suppressed window": func(in loopInput) *generatedStream {
			t, rowOf := windowSums(in.stream())
			return lookUpPrevious(in.stream(), streams.SuppressUntilWindowCloses(t), rowOf)
		},
		"range of windows": func(in loopInput) *generatedStream {
			t, _ := windowSums(in.stream())
			return fetchFrom(in, t)
		},
		"range of sessions": func(in loopInput) *generatedStream {
			return fetchFrom(in, streams.ReduceSessions(in.stream().GroupByKey(), streams.Session(readLife), sum))
		},
		"write to a window store": windowStore(func(*streams.WindowHandle[string, int64]) error { return nil }),
		"entry of a window store": windowStore(func(h *streams.WindowHandle[string, int64]) error {
			_, _, err := h.Get("a", written)
			return err
		}),
		"range of a window store": windowStore(func(h *streams.WindowHandle[string, int64]) error {
			return firstError(h.Fetch("a", written, written))
		}),
		"entry of a session store": sessionStore(func(h *streams.SessionHandle[string, int64]) error {
			_, _, err := h.Get(session)
			return err
		}),
		"scan of a session store": sessionStore(func(h *streams.SessionHandle[string, int64]) error {
			return firstError(h.All())
		}),
	}
}

// What is written at 1000 is alive at 1071, and is deleted by 1500. A straggler at 1071 misses it.
func TestReadsOfDeletedStateAreCounted(t *testing.T) {
	t.Parallel()
	for _, readers := range []map[string]storeReader{readersOfExpiringRows(), readersOfExpiringWindows()} {
		for name, reader := range readers {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(1, 0)
				r, _ := in.start(t, reader(in))
				r.sendAt("in0", "a", 1000, 1500, 1600)
				r.sendAt("in1", "a", 1050, 1500, 1600)
				r.settle()
				r.sendAt("in0", "a", 1600) // only a write deletes versions
				r.settle()
				r.expectLate(0)
				r.sendAt("in1", "a", 1071)
				r.settle()
				r.expectLate(1)
				r.sendAt("in1", "a", 1601)
				r.settle()
				r.expectLate(1)
			})
		}
	}
}

// A table runs ahead of the lookups that derive from it, and deletes rows that their view still has.
func TestLookupsThroughAViewAreNotLate(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 390)
	r, _ := in.start(t, in.lookUpTwice(in.table(0, streams.TimeToLive(millis(shortLife)))))
	r.sendAll(false)
	r.settle()
	r.expectLate(0)
	r.sendAt("in1", "a", 1001)
	r.settle()
	if r.metricTotal("late_records_total") == 0 {
		t.Error("the straggler is not counted")
	}
}

// startExpiringLookup starts a topology of lookupsOfExpiringRows. The row of "a" expires at 1100, and
// the grace period ends at 1160.
func startExpiringLookup(t *testing.T, topology expiringLookup) *generatedRun {
	in := newLoopInput(1, 0)
	expiring := in.table(0, streams.TimeToLive(100*time.Millisecond, streams.Grace(60*time.Millisecond)))
	r, _ := in.start(t, topology(in, in.stream(), expiring.Table))
	r.neverIdle()
	r.sendToAllPartitions("in1", 1000)
	r.sendAt("in0", "a", 1000)
	if slices.Contains(r.topics, "in2") {
		r.sendAt("in2", "a", 1000)
	}
	return r
}

// advanceTables moves the watermarks of the tables of startExpiringLookup to 2000.
func (r *generatedRun) advanceTables() {
	for range 2 { // the second record of a partition confirms the first
		r.sendToAllPartitions("in0", 2000)
		if slices.Contains(r.topics, "in2") {
			r.sendToAllPartitions("in2", 2000)
		}
	}
}

func TestLookupsOfDeletedRowsInDerivedTablesAreCounted(t *testing.T) {
	t.Parallel()
	topologies := lookupsOfExpiringRows()
	topologies["scan of groups"] = func(_ loopInput, s *generatedStream, t plainTable) *generatedStream {
		counts := countByKey(t)
		return access(s, streams.WithStores(counts), func(c *numberContext, _ numberRecord) error {
			return firstError(counts.Open(c).Prefix("a"))
		})
	}
	for name, topology := range topologies {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lookups := 1 // for each record
			if name == "view" {
				lookups = 2
			}
			r := startExpiringLookup(t, topology)
			r.settle()
			r.advanceTables()
			r.sendToAllPartitions("in1", 2000)
			r.settle()
			r.sendAt("in1", "a", 1941)
			r.settle()
			r.expectLateByDeletion(0)
			r.sendAt("in1", "a", 1095)
			r.settle()
			r.expectLateByDeletion(lookups)
			for _, i := range r.instances {
				i.restart()
			}
			r.sendAt("in1", "a", 1096)
			r.settle()
			r.expectLateByDeletion(2 * lookups)
		})
	}
}

// The right row has no subscriber when it expires, so the task of the lookup gets no tombstone.
func TestSubscriptionsToDeletedRowsAreCounted(t *testing.T) {
	t.Parallel()
	for name, laterUpdates := range map[string][]int64{"deleted": nil, "replaced": {1990}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			right := in.table(0, streams.TimeToLive(readLife))
			r, _ := in.start(t, lookupsOfExpiringRows()["right of a foreign key"](in, in.stream(), right.Table))
			r.neverIdle()
			r.sendAt("in0", "a", 1000)
			r.sendAt("in0", "a", laterUpdates...)
			r.advanceTables()
			r.sendToAllPartitions("in1", 2000)
			r.settle()
			r.sendAt("in2", "no match", 2000)
			r.settle()
			r.expectLate(0)
			r.sendAt("in2", "a", 1050)
			r.settle()
			r.sendAt("in1", "a", 1095)
			r.settle()
			if r.metricTotal("late_records_total") == 0 {
				t.Error("the lookup has missed the row, and nothing is counted")
			}
		})
	}
}

// An update deletes the expired row of its key, however far the watermark is behind.
func TestUpdateDoesNotCountAsDeletionForALaggingLookup(t *testing.T) {
	t.Parallel()
	for name, topology := range lookupsOfExpiringRows() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startExpiringLookup(t, topology)
			r.sendAt("in0", "a", 1900)
			r.advanceTables()
			r.settle()
			r.sendAt("in1", "a", 1095)
			r.settle()
			r.expectLateByDeletion(0)
		})
	}
}

// The lookups are in order and not idle. Their producer only lags when the first run ends.
func TestCatchUpKeepsRowsForLaggingLookups(t *testing.T) {
	t.Parallel()
	for name, topology := range lookupsOfExpiringRows() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startExpiringLookup(t, topology)
			r.advanceTables()
			textRun{r}.runBounded(true /* keepOpen */)
			r.sendAt("in1", "a", 1095)
			textRun{r}.runBounded(true /* keepOpen */)
			if got := r.matchTimes(); !slices.Equal(got, []int64{1095}) {
				t.Errorf("the lookups at %v found the row, want that at 1095", got)
			}
			r.expectLate(0)
		})
	}
}

// holdersOfLookups has functions that return the records of s, and hold each back for at least 90 ms.
func holdersOfLookups() map[string]func(in loopInput, s valueStream) valueStream {
	leftJoin := func(in loopInput, s valueStream) valueStream {
		return streams.LeftJoin(s, in.stream().Stream, streams.Within(millis(90)), pairWithOptional)
	}
	return map[string]func(loopInput, valueStream) valueStream{
		"same task":      leftJoin,
		"earlier task":   func(in loopInput, s valueStream) valueStream { return leftJoin(in, s).Repartition() },
		"repartitioned":  func(in loopInput, s valueStream) valueStream { return leftJoin(in, s.Repartition()) },
		"several stages": func(in loopInput, s valueStream) valueStream { return leftJoin(in, leftJoin(in, s).Repartition()) },
	}
}

// endInput moves all inputs to 1170, and runs to their end. The row of "a" is then due for deletion.
func (r *generatedRun) endInput() {
	for _, topic := range slices.DeleteFunc(slices.Clone(r.topics), func(name string) bool { return name == "out" }) {
		r.sendToAllPartitions(topic, 1170)
		r.sendToAllPartitions(topic, 1170)
	}
	textRun{r}.runBounded(true /* keepOpen */)
	textRun{r}.runBounded(false /* keepOpen */)
}

// When the input ends, the grace period of the row has passed, and a left join still holds the lookup.
func TestBoundedRunKeepsRowsForHeldLookups(t *testing.T) {
	t.Parallel()
	for tableName, table := range map[string]func(plainTable) plainTable{
		"table":  func(rows plainTable) plainTable { return rows },
		"groups": countByKey,
	} {
		for holderName, hold := range holdersOfLookups() {
			t.Run(tableName+"/"+holderName, func(t *testing.T) {
				t.Parallel()
				r := startExpiringLookup(t, func(in loopInput, s *generatedStream, rows plainTable) *generatedStream {
					held := &generatedStream{Stream: hold(in, s.Stream)}
					return lookUp(held, generatedTable{Table: table(rows)})
				})
				r.sendAt("in1", "a", 1095)
				r.endInput()
				if got := r.matchTimes(); !slices.Equal(got, []int64{1095}) {
					t.Errorf("the lookups at %v found the row, want that at 1095", got)
				}
				r.expectLateByDeletion(0)
			})
		}
	}
}

// The table waits for lookups that wait for the table's own input. The row must still expire in the end.
func TestBoundedRunKeepsRowsForHeldLookupsFromTheSameInput(t *testing.T) {
	t.Parallel()
	for name, hold := range holdersOfLookups() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			s := in.stream().Stream
			updates := s.Filter(func(_ string, v int64) bool { return v != newValue(1095, 1) })
			ttl := streams.TimeToLive(100*time.Millisecond, streams.Grace(60*time.Millisecond))
			counts := countByKey(updates.GroupByKey().Reduce(sum, ttl))
			counts.ToStream().To("other")
			lookups := &generatedStream{Stream: hold(in, s.Repartition())}
			in.topics = append(in.topics, "other")
			r, _ := in.start(t, lookUp(lookups, generatedTable{Table: counts}))
			r.topics = slices.DeleteFunc(r.topics, func(name string) bool { return name == "other" })
			r.neverIdle()
			r.sendAt("in0", "a", 1000, 1095)
			r.endInput()
			if got := r.matchTimes(); !slices.Contains(got, 1095) {
				t.Errorf("the lookups at %v found the row, want also that at 1095", got)
			}
			r.expectLateByDeletion(0)
			isOtherKey := func(one record.Record) bool { return string(one.Key) != "a" }
			changes := slices.DeleteFunc(r.read("other"), isOtherKey)
			if last := changes[len(changes)-1]; last.Value != nil {
				t.Errorf("the row has not expired: %v", last)
			}
		})
	}
}
