package streams

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/keycheck"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/streams/state"
)

// In these tests, topics a and b have four partitions and one record for each of 100 keys.
const (
	keyPartitions = 4
	keyCount      = 100
)

// placement is how a producer chooses the partition of its nth key.
type placement func(key []byte, n int) int32

func hashedBy(h partitioning.Hash, partitions int32) placement {
	return func(key []byte, _ int) int32 { return h.Partition(key, partitions) }
}

var (
	byMurmur2 = hashedBy(partitioning.Murmur2, keyPartitions)
	byCRC32   = hashedBy(partitioning.CRC32, keyPartitions)
	byFNV1a   = hashedBy(partitioning.FNV1a, keyPartitions)
)

func byNumber(_ []byte, n int) int32 { return int32(n % keyPartitions) }
func byTens(_ []byte, n int) int32   { return int32(n / 10 % keyPartitions) }

// byGrownTopic places the first half of the keys among two partitions.
func byGrownTopic(key []byte, n int) int32 {
	return partitioning.Murmur2.Partition(key, int32(2+2*(2*n/keyCount)))
}

func plainName(n int) []byte { return fmt.Append(nil, "k", n) }

// fill sends the keys to a topic. The value of key n is "kn".
func (ta *testApp) fill(topic string, key func(n int) []byte, place placement) {
	for n := range keyCount {
		r := record.Record{Key: key(n), Value: plainName(n), Timestamp: 2}
		if topic == "b" {
			r.Timestamp = 1
		}
		ta.send(topic, place(r.Key, n), r)
	}
}

// newKeyApp starts a topology that reads some of a and b and writes out. It skips failed records,
// which must not hide a misplaced topic.
func newKeyApp(t *testing.T, b *Builder) queriedApp {
	s := queriedApp{testApp: newTestApp(t, b, keyPartitions, "a", "b", "out")}
	s.queried = &App{topology: mustQuery(b.Build()), config: Config{ApplicationID: application}}
	s.config.SessionTimeout = time.Hour
	s.config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
		return taskrunner.FailureAction{Skip: true}
	}
	s.restartQueried()
	return s
}

func (a queriedApp) restartQueried() {
	a.kill()
	a.restart()
	a.queried.instance.Store(a.app)
}

func (a queriedApp) setFailureHandler(f func(taskrunner.Failure) taskrunner.FailureAction) {
	a.config.OnFailure = f
	a.restartQueried()
}

// growAndReset adds partitions to a topic, and deletes the internal topics.
func (a queriedApp) growAndReset(input string, added int) {
	a.kill()
	a.cluster.Grow(input, added)
	for _, topic := range mustQuery(a.cluster.Topics(a.t.Context())) {
		if strings.HasPrefix(topic, application) {
			a.cluster.DeleteTopic(topic)
		}
	}
	a.restartQueried()
}

// expectOutcome checks that the application stops with an error that contains want, also after a
// restart. If want is empty, it must write a result for each key.
func (a queriedApp) expectOutcome(want string) {
	a.t.Helper()
	err := a.app.RunUntilIdle(a.now)
	if want == "" {
		if n := len(latestValues(a.read("out"))); err != nil || n != keyCount {
			a.t.Errorf("got %d rows and the error %v", n, err)
		}
		return
	}
	a.t.Log(err)
	a.restartQueried()
	if again := a.app.RunUntilIdle(a.now); !strings.Contains(fmt.Sprint(err), want) || again == nil {
		a.t.Errorf("got the error %v, and %v after a restart; want %q", err, again, want)
	}
}

type stringStream = Stream[string, string]

func valueAsForeignKey(_, v string) (string, bool) { return v, true }

// meetings are the ways in which the records of two streams meet by key. Each writes one row per key
// if they do.
var meetings = map[string]func(a, b stringStream){
	"stream-table":  func(a, b stringStream) { JoinTable(a, b.ToTable(LoadByTime()), joinWithBar).To("out") },
	"table-table":   func(a, b stringStream) { JoinTables(a.ToTable(), b.ToTable(), joinWithBar).ToStream().To("out") },
	"stream-stream": func(a, b stringStream) { Join(a, b, Within(time.Second, Grace(0)), joinWithBar).To("out") },
	"cogroup": func(a, b stringStream) {
		count := func(_, _ string, n int64) int64 { return n + 1 }
		both := Cogroup(a.GroupByKey(), count).And(Cogroup(b.GroupByKey(), count))
		writeCompletePairs(both.Aggregate(func() int64 { return 0 }, Named("pairs")))
	},
	"merge": func(a, b stringStream) { writeCompletePairs(a.Merge(b).GroupByKey().Count(Named("pairs"))) },
}

func writeCompletePairs(counts Table[string, int64]) {
	counts.ToStream().Filter(func(_ string, n int64) bool { return n == 2 }).To("out")
}

// TestKeysThatMeetARepartitionedStream places the keys of b in different ways.
func TestKeysThatMeetARepartitionedStream(t *testing.T) {
	t.Parallel()
	joins := map[string]func(a, b stringStream){
		"foreign key": func(a, b stringStream) {
			JoinForeignKey(a.ToTable(), b.ToTable(), valueAsForeignKey, joinWithBar).ToStream().To("out")
		},
	}
	for name, meet := range meetings {
		joins[name] = func(a, b stringStream) { meet(a.Repartition(), b) }
	}
	number := func(key string, n int) (partition int) {
		_, _ = fmt.Sscanf(key, "k%d", &partition)
		return partition % n
	}
	for name, join := range joins {
		for _, c := range []struct {
			name     string
			place    placement
			declared any // a SourceOption, or the function of WithPartitioner
			want     string
		}{
			{"default", byMurmur2, nil, ""},
			{"CRC32", byCRC32, nil, "100 of 100 sampled keys fit streams.HashPartitioner(streams.CRC32)"},
			{"declared CRC32", byCRC32, HashPartitioner(CRC32), ""},
			{"FNV1a", byFNV1a, nil, "streams.HashPartitioner(streams.FNV1a)"},
			{"declared FNV1a", byFNV1a, HashPartitioner(FNV1a), ""},
			{"wrongly declared", byMurmur2, HashPartitioner(CRC32), "streams.HashPartitioner(streams.Murmur2)"},
			{"custom", byNumber, nil, "no known hash fits"},
			{"declared custom", byNumber, number, ""},
			{"wrong custom", byTens, number, "topic b is not partitioned as declared"},
			{"grown", byGrownTopic, nil, "RepartitionInputs"},
		} {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				b := NewBuilder()
				first := stringSource(b, "a")
				option, _ := c.declared.(SourceOption)
				second := Source(b, "b", serde.String, serde.String, option)
				if f, ok := c.declared.(func(string, int) int); ok {
					second.WithPartitioner(f)
				}
				join(first, second)
				s := newKeyApp(t, b)
				s.fill("a", plainName, byTens)
				s.fill("b", plainName, c.place)
				if name == "merge" && c.declared != nil {
					c.want = "" // Merge repartitions topics that are declared to differ
				}
				s.expectOutcome(c.want)
			})
		}
	}
}

// TestKeysOfTwoInputTopics has no repartition topic. No task can tell whether the topics share an
// undeclared partitioner, so that is an error too.
func TestKeysOfTwoInputTopics(t *testing.T) {
	t.Parallel()
	for name, meet := range meetings {
		for _, c := range []struct {
			name   string
			a, b   placement
			option SourceOption // of both sources
			want   string
		}{
			{"both CRC32", byCRC32, byCRC32, nil, "streams.HashPartitioner(streams.CRC32)"},
			{"both declared CRC32", byCRC32, byCRC32, HashPartitioner(CRC32), ""},
			{"both custom", byNumber, byNumber, nil, "RepartitionInputs"},
			{"both custom, unchecked", byNumber, byNumber, SkipKeyCheck(), ""},
			{"two hashes", byCRC32, byMurmur2, nil, "topic a is not partitioned as declared"},
			{"two hashes, one declared", byCRC32, byMurmur2, HashPartitioner(CRC32), "topic b is not partitioned"},
			{"hash and custom", byMurmur2, byNumber, nil, "topic b is not partitioned as declared"},
		} {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				b := NewBuilder()
				first := Source(b, "a", serde.String, serde.String, c.option)
				second := Source(b, "b", serde.String, serde.String, c.option)
				meet(first, second)
				s := newKeyApp(t, b)
				s.fill("a", plainName, c.a)
				s.fill("b", plainName, c.b)
				s.expectOutcome(c.want)
			})
		}
	}
}

// TestOneMisplacedKey is what an instance with a single task may see of topics that differ.
func TestOneMisplacedKey(t *testing.T) {
	t.Parallel()
	key := plainName(7)
	for name, meet := range meetings {
		for _, topic := range []string{"a", "b"} {
			t.Run(name+"/"+topic, func(t *testing.T) {
				b := NewBuilder()
				meet(stringSource(b, "a"), stringSource(b, "b"))
				s := newKeyApp(t, b)
				s.setFailureHandler(nil)
				wrongPartition := (byMurmur2(key, 0) + 1) % keyPartitions
				s.send(topic, wrongPartition, record.Record{Key: key, Value: []byte("v"), Timestamp: 1})
				s.expectOutcome("topic " + topic + " is not partitioned as declared")
			})
		}
	}
}

// TestMergeOfDifferentPartitionCounts has each key where its own topic's count places it.
func TestMergeOfDifferentPartitionCounts(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		option      SourceOption
		wantRefusal bool
	}{
		"checked":   {wantRefusal: true},
		"unchecked": {option: SkipKeyCheck()},
	} {
		t.Run(name, func(t *testing.T) {
			b := NewBuilder()
			first := Source(b, "a", serde.String, serde.String, test.option)
			second := Source(b, "b", serde.String, serde.String, test.option)
			meetings["merge"](first, second)
			c := memory.New()
			topics := []cluster.Topic{{Name: "a", Partitions: 2}, {Name: "b", Partitions: 4}, {Name: "out", Partitions: 1}}
			if err := c.CreateTopics(t.Context(), topics); err != nil {
				t.Fatal(err)
			}
			config := taskrunner.Config{Application: application, InstanceID: "p", Engine: state.NewMemory()}
			err := taskrunner.New(c, taskrunner.PlanOf(mustQuery(b.Build())), config).StartManual(t.Context())
			if strings.Contains(fmt.Sprint(err), "they have 2 and 4 partitions") != test.wantRefusal {
				t.Errorf("the start returned %v", err)
			}
		})
	}
}

// TestKeysThatDoNotMatter has misplaced keys on which no result depends.
func TestKeysThatDoNotMatter(t *testing.T) {
	t.Parallel()
	t.Run("null, empty and filtered", func(t *testing.T) {
		b := NewBuilder()
		a := stringSource(b, "a").Filter(func(k, _ string) bool { return k != "heartbeat" })
		meetings["stream-table"](a, stringSource(b, "b").Repartition())
		s := newKeyApp(t, b)
		for p := range int32(keyPartitions) {
			for _, key := range [][]byte{nil, {}, []byte("heartbeat")} {
				s.send("a", p, record.Record{Key: key, Value: []byte("v"), Timestamp: 2})
			}
		}
		s.fill("a", plainName, byMurmur2)
		s.fill("b", plainName, byCRC32)
		s.expectOutcome("")
	})
	t.Run("merged without common keys", func(t *testing.T) {
		b := NewBuilder()
		unchecked := Source(b, "b", serde.String, serde.String, SkipKeyCheck())
		stringSource(b, "a").Merge(unchecked).GroupByKey().Count(Materialized("n"))
		s := newKeyApp(t, b)
		s.fill("a", plainName, byMurmur2)
		s.fill("b", func(n int) []byte { return plainName(-n - 1) }, byCRC32)
		s.processAll()
	})
	t.Run("check turned off", func(t *testing.T) {
		b := NewBuilder()
		table := TableSource(b, "b", serde.String, serde.String, SkipKeyCheck())
		JoinTable(stringSource(b, "a").Repartition(), table, joinWithBar).To("out")
		s := newKeyApp(t, b)
		s.fill("b", plainName, byCRC32)
		s.processAll()
	})
}

// TestOneMisplacedDeletion deletes a row with another client than the one that wrote it.
func TestOneMisplacedDeletion(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	meetings["stream-table"](stringSource(b, "a").Repartition(), stringSource(b, "b"))
	s := newKeyApp(t, b)
	s.fill("b", plainName, byMurmur2)
	s.processAll()
	s.setFailureHandler(nil)
	key := plainName(7)
	s.send("b", (byMurmur2(key, 0)+1)%keyPartitions, record.Record{Key: key, Timestamp: 3})
	s.expectOutcome(`stray key "k7" at offset`)
}

func TestTenStrayKeysMayBeSkipped(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	meetings["stream-table"](stringSource(b, "a"), stringSource(b, "b"))
	s := newKeyApp(t, b)
	skipped := 0
	s.setFailureHandler(func(f taskrunner.Failure) taskrunner.FailureAction {
		if !strings.Contains(f.Err.Error(), `stray key "k7"`) {
			t.Errorf("got the failure %v", f.Err)
		}
		skipped++
		return taskrunner.FailureAction{Skip: true}
	})
	stray := record.Record{Key: plainName(7), Value: []byte("stray"), Timestamp: 1}
	home := byMurmur2(stray.Key, 0)
	s.fill("b", plainName, byMurmur2)
	for range 10 {
		s.send("b", (home+1)%keyPartitions, stray)
		s.send("b", (home+2)%keyPartitions, stray)
	}
	s.fill("a", plainName, byMurmur2)
	s.expectOutcome("")
	s.send("b", (home+1)%keyPartitions, stray)
	err := s.app.RunUntilIdle(s.now)
	if skipped != 20 || !strings.Contains(fmt.Sprint(err), "follows 10 other stray keys") {
		t.Errorf("skipped %d records, and got the error %v", skipped, err)
	}
	s.restartQueried() // a new run may skip again
	s.expectOutcome("")
}

// TestErrorNamesTheHashOfMostKeys has a topic whose first keys fit a third hash.
func TestErrorNamesTheHashOfMostKeys(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	meetings["stream-table"](stringSource(b, "a"), stringSource(b, "b"))
	s := newKeyApp(t, b)
	s.fill("b", plainName, func(key []byte, n int) int32 {
		if n < 10 {
			return byFNV1a(key, n)
		}
		return byCRC32(key, n)
	})
	s.expectOutcome("(streams.CRC32); call Builder.RepartitionInputs")
}

// TestPartitionerChangedBetweenRuns declares another partitioner for a table that gets no more records.
func TestPartitionerChangedBetweenRuns(t *testing.T) {
	t.Parallel()
	build := func(declared SourceOption) *Builder {
		b := NewBuilder()
		meetings["stream-table"](stringSource(b, "a").Repartition(),
			Source(b, "b", serde.String, serde.String, declared))
		return b
	}
	s := newKeyApp(t, build(nil))
	s.fill("b", plainName, byMurmur2)
	s.processAll()
	s.plan = taskrunner.PlanOf(mustQuery(build(HashPartitioner(CRC32)).Build()))
	s.restartQueried()
	s.expectOutcome("streams.HashPartitioner(streams.Murmur2)")
}

// TestMergeWithAnotherPartitionCount merges a topic with a repartitioned stream from a narrower one.
func TestMergeWithAnotherPartitionCount(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	meetings["merge"](stringSource(b, "a").Repartition(Named("r")), stringSource(b, "b"))
	s := newKeyApp(t, b)
	s.growAndReset("b", 2)
	s.fill("a", plainName, byTens)
	s.fill("b", plainName, hashedBy(partitioning.Murmur2, keyPartitions+2))
	s.expectOutcome("")
}

func TestQueriesOfMisplacedKeys(t *testing.T) {
	t.Parallel()
	start := func(declared TableSourceOption, endpoint string) queriedApp {
		b := NewBuilder()
		TableSource(b, "b", serde.String, serde.String, Materialized("b"), declared)
		s := newKeyApp(t, b)
		s.config.QueryEndpoint = endpoint
		s.restartQueried()
		s.fill("b", plainName, byCRC32)
		return s
	}
	const remedy = "streams.HashPartitioner(streams.CRC32)"
	s := start(nil, "")
	for range 2 {
		s.processAll()
		q := mustQuery(QueryKeyValue[string, string](s.queried, "b"))
		if _, _, err := q.Get("k1"); !strings.Contains(fmt.Sprint(err), remedy) {
			t.Errorf("Get returned %v", err)
		}
		checkText(t, "the size of a scan", strings.Count(queryText(q.All()), "="), "100")
		s.restartQueried()
	}
	start(nil, "http://routed").expectOutcome(remedy)
	s = start(HashPartitioner(CRC32), "http://routed")
	s.processAll()
	expectAllKeys(s, func(name string) string { return name })
}

// expectAllKeys looks up each key in store b.
func expectAllKeys[K any](s queriedApp, keyOf func(name string) K) {
	s.t.Helper()
	q := mustQuery(QueryKeyValue[K, string](s.queried, "b"))
	for n := range keyCount {
		name := string(plainName(n))
		if value, _, err := q.Get(keyOf(name)); value != name {
			s.t.Fatalf("the lookup of %s returned %q, %v", name, value, err)
		}
	}
}

type structKey struct {
	ID   string `avro:"id"`
	Kind string `avro:"kind"`
}

// checkForeignEncoding joins and queries a table b whose producer encodes its keys in its own way.
// If want is not empty, that must stop the application unless the table is repartitioned.
func checkForeignEncoding(t *testing.T, keys serde.Serde[structKey], encode func(n int) []byte, want string) {
	keyOf := func(name string) structKey { return structKey{name, "c"} }
	for name, join := range map[string]func(a stringStream, b Table[structKey, string]){
		"foreign key": func(a stringStream, b Table[structKey, string]) {
			foreignKey := func(_, v string) (structKey, bool) { return keyOf(v), true }
			JoinForeignKey(a.ToTable(), b, foreignKey, joinWithBar).ToStream().To("out")
		},
		"lookup": func(a stringStream, b Table[structKey, string]) {
			rekeyed := MapKeys(a, keyOf).WithKeySerde(keys)
			MapKeys(JoinTable(rekeyed, b, joinWithBar), func(k structKey) string { return k.ID }).To("out")
		},
	} {
		for _, repartitioned := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/repartitioned=%t", name, repartitioned), func(t *testing.T) {
				b := NewBuilder()
				rows := Source(b, "b", keys, serde.String)
				if repartitioned {
					rows = rows.Repartition()
				}
				join(stringSource(b, "a"), rows.ToTable(Materialized("b")))
				s := newKeyApp(t, b)
				s.fill("b", encode, byMurmur2)
				s.fill("a", plainName, byTens)
				if want != "" && !repartitioned {
					s.expectOutcome(want)
					return
				}
				s.expectOutcome("")
				expectAllKeys(s, keyOf)
			})
		}
	}
}

func TestJSONKeysOfOtherProducers(t *testing.T) {
	t.Parallel()
	spaced := func(n int) []byte { return fmt.Appendf(nil, `{"Kind": "c", "ID": "k%d"}`, n) }
	checkForeignEncoding(t, serde.JSON[structKey](), spaced, "encode keys differently")
}

func TestRegistryKeysOfOtherProducers(t *testing.T) {
	t.Parallel()
	const ours = `{"type":"record","name":"Key","fields":[{"name":"id","type":"string"},{"name":"kind","type":"string"}]}`
	withAttribute := func(name string) string {
		return strings.Replace(ours, `"fields"`, `"`+name+`":"Key","fields"`, 1)
	}
	for name, c := range map[string]struct {
		schemas []string // of the producer, which uses each for an equal share of the keys
		subject string
		want    string
	}{
		"same ID":  {[]string{ours}, "b-key", ""},
		"other ID": {[]string{withAttribute("connect.name")}, "b-key", ""},
		"two IDs": {[]string{
			withAttribute("connect.name"), withAttribute("doc"),
		}, "b-key", "RepartitionInputs"},
		"same ID elsewhere":  {[]string{ours}, "elsewhere", ""},
		"other ID elsewhere": {[]string{withAttribute("doc")}, "elsewhere", "RepartitionInputs"},
	} {
		t.Run(name, func(t *testing.T) {
			fake := srfake.New()
			defer fake.Close()
			client := mustQuery(registry.NewClient(registry.Config{URLs: []string{fake.URL()}}))
			var producers []serde.Serde[structKey]
			for _, schema := range c.schemas {
				unbound := mustQuery(avro.Serde[structKey](client, schema, registry.Subject(c.subject)))
				producers = append(producers, serde.Bind(unbound, serde.Context{Topic: "b", Key: true}))
			}
			encode := func(n int) []byte {
				return mustQuery(producers[n*len(producers)/keyCount].Append(nil, structKey{string(plainName(n)), "c"}))
			}
			checkForeignEncoding(t, mustQuery(avro.Serde[structKey](client, ours)), encode, c.want)
			if _, ok := fake.GetSchema("b-key", len(c.schemas)+1); ok {
				t.Error("the application has registered its schema in the subject of its input")
			}
		})
	}
}

// TestEncodingsOfTwoInputTopics joins topics whose producers encode the same keys differently.
func TestEncodingsOfTwoInputTopics(t *testing.T) {
	t.Parallel()
	formatted := func(format string) func(int) []byte {
		return func(n int) []byte { return fmt.Appendf(nil, format, n) }
	}
	b := NewBuilder()
	keys := serde.JSON[structKey]()
	JoinTable(Source(b, "a", keys, serde.String), TableSource(b, "b", keys, serde.String), joinWithBar).To("out")
	s := newKeyApp(t, b)
	s.fill("a", formatted(`{ "ID":"k%d" }`), byMurmur2)
	s.fill("b", formatted(`{"ID":"k%d","Kind":""}`), byMurmur2)
	s.expectOutcome("encode keys differently")
}

// TestRepartitionedTableKeepsTheLatestRow has the versions of each row in different partitions, as
// after a change of the schema ID or the partition count.
func TestRepartitionedTableKeepsTheLatestRow(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "b").Repartition().ToTable(Materialized("b"))
	s := newKeyApp(t, b)
	for n := range keyCount {
		s.send("b", byTens(nil, n), record.Record{Key: plainName(n), Value: []byte("old"), Timestamp: 0})
	}
	s.fill("b", plainName, byCRC32)
	s.processAll()
	expectAllKeys(s, func(name string) string { return name })
}

func TestKeyLocatorDoesNotAllocate(t *testing.T) {
	b := NewBuilder()
	stringSource(b, "a").To("out")
	mustQuery(b.Build())
	l := keycheck.NewLocator(b.b.Topics["a"], application, new(sync.Map))
	if n := testing.AllocsPerRun(100, func() { mustQuery(l.PartitionOf(box("key"), keyPartitions)) }); n > 0 {
		t.Errorf("%v allocations per key", n)
	}
}

// TestQueryBeforeTheProducerStarts looks up a key while the subject of the input does not exist.
func TestQueryBeforeTheProducerStarts(t *testing.T) {
	t.Parallel()
	fake := srfake.New()
	defer fake.Close()
	client := mustQuery(registry.NewClient(registry.Config{URLs: []string{fake.URL()}}))
	b := NewBuilder()
	TableSource(b, "b", mustQuery(avro.Serde[string](client, `"string"`)), serde.String, Materialized("b"))
	s := newKeyApp(t, b)
	s.processAll()
	_, _, err := mustQuery(QueryKeyValue[string, string](s.queried, "b")).Get("k1")
	if !errors.Is(err, ErrStoreUnavailable) {
		t.Errorf("Get returned %v", err)
	}
	theirs := mustQuery(avro.Serde[string](client, `{"type":"string","connect.name":"Key"}`))
	producer := serde.Bind(theirs, serde.Context{Topic: "b", Key: true})
	s.fill("b", func(n int) []byte { return mustQuery(producer.Append(nil, string(plainName(n)))) }, byMurmur2)
	s.processAll()
	expectAllKeys(s, func(name string) string { return name })
}
