package batchtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/serde"
)

// queriedStore is a store that has lookedUpKeys rows or more in the end.
type queriedStore struct {
	add      func(b *streams.Builder)
	isRouted bool // lookups by key find the rows; otherwise they must fail
}

// saveRows makes a processor store each record of the inputs under keyOf.
func saveRows(keyOf func(string) string, inputs ...textStream) streams.KeyValueStore[string, string] {
	store := streams.NewKeyValueStore("s", serde.String, serde.String)
	p := textProcessor{process: func(c *textContext, r textRecord) error {
		return store.Open(c).Put(keyOf(r.Key), r.Value)
	}}
	for _, in := range inputs {
		p.addTo(in, streams.WithStores(store))
	}
	return store
}

// saveRowsAnd makes a processor store each record under its own key, and under a fixed one.
func saveRowsAnd(fixedKey string, in textStream, opts ...streams.ProcessOption) {
	store := streams.NewKeyValueStore("s", serde.String, serde.String)
	p := textProcessor{process: func(c *textContext, r textRecord) error {
		return errors.Join(store.Open(c).Put(r.Key, r.Value), store.Open(c).Put(fixedKey, r.Value))
	}}
	p.addTo(in, append(opts, streams.WithStores(store))...)
}

func storesOfProcessors() map[string]queriedStore {
	windows := streams.NewWindowStore("s", serde.String, serde.String, time.Minute, time.Hour)
	versions := streams.NewVersionedStore("s", serde.String, serde.String, time.Hour)
	return map[string]queriedStore{
		"input keys": {
			add:      func(b *streams.Builder) { saveRows(sameKey, textSource(b, "in"), textSource(b, "other")) },
			isRouted: true,
		},
		"bookkeeping key with SkipKeyCheck": {
			add: func(b *streams.Builder) {
				saveRowsAnd("a", textSource(b, "in"), streams.SkipKeyCheck())
			},
			isRouted: true,
		},
		"reader of a wider topic": {
			add: func(b *streams.Builder) {
				store := saveRows(sameKey, textSource(b, "in"))
				reader := textProcessor{process: func(*textContext, textRecord) error { return nil }}
				reader.addTo(textSource(b, "wide"), streams.WithStores(store), streams.SkipKeyCheck())
			},
			isRouted: true,
		},
		"other keys": {add: func(b *streams.Builder) { saveRows(nextKey, textSource(b, "in")) }},
		"other keys with windows": {add: func(b *streams.Builder) {
			textProcessor{process: func(c *textContext, r textRecord) error {
				return windows.Open(c).Put(nextKey(r.Key), r.Time(), r.Value)
			}}.addTo(textSource(b, "in"), streams.WithStores(windows))
		}},
		"other keys with versions": {add: func(b *streams.Builder) {
			textProcessor{process: func(c *textContext, r textRecord) error {
				_, err := versions.Open(c).Put(nextKey(r.Key), r.Time(), r.Value)
				return err
			}}.addTo(textSource(b, "in"), streams.WithStores(versions))
		}},
	}
}

func storesBehindOperators() map[string]queriedStore {
	unchecked := func(b *streams.Builder, topic string) textStream {
		return streams.Source(b, topic, serde.String, serde.String, streams.SkipKeyCheck())
	}
	first := func(a, _ string) string { return a }
	return map[string]queriedStore{
		"rekeyed": {
			add: func(b *streams.Builder) {
				saveRows(sameKey, streams.MapKeys(unchecked(b, "in"), nextKey).Repartition())
			},
			isRouted: true,
		},
		"mapped to the same keys": {
			add: func(b *streams.Builder) {
				saveRowsAnd("a", streams.MapKeys(textSource(b, "in"), sameKey), streams.SkipKeyCheck())
			},
			isRouted: true,
		},
		"shared with a single partition": {add: func(b *streams.Builder) {
			saveRows(sameKey, unchecked(b, "single"), unchecked(b, "in"))
		}},
		"deduplicated": {
			add: func(b *streams.Builder) {
				id := func(key, _ string) string { return "id" + key }
				saveRows(sameKey,
					streams.Deduplicate(textSource(b, "in"), id, time.Hour, streams.Grace(0)).Repartition())
			},
			isRouted: true,
		},
		"shared by two partition counts": {add: func(b *streams.Builder) {
			saveRows(sameKey, unchecked(b, "in"), unchecked(b, "wide"))
		}},
		"merge of two partitioners": {
			add: func(b *streams.Builder) {
				crc := textSource(b, "other").Repartition(streams.HashPartitioner(streams.CRC32))
				saveRows(sameKey, textSource(b, "in").Merge(crc).Repartition(streams.Named("merged")))
			},
			isRouted: true,
		},
		"unchecked merge": {add: func(b *streams.Builder) {
			unchecked(b, "in").Merge(unchecked(b, "wide")).GroupByKey().Reduce(first, streams.Materialized("s"))
		}},
		"pattern beside a wider topic": {
			add: func(b *streams.Builder) {
				in := streams.SourcePattern(b, "in", serde.String, serde.String)
				in.ToTable(streams.Materialized("s"))
				in.Merge(textSource(b, "wide")).To("out")
			},
			isRouted: true,
		},
		"join of rekeyed streams": {
			add: func(b *streams.Builder) {
				rekeyed := streams.MapKeys(textSource(b, "in"), nextKey)
				saveRows(sameKey,
					streams.Join(rekeyed, textSource(b, "other"), streams.Within(time.Hour, streams.Grace(0)), first))
			},
			isRouted: true,
		},
	}
}

// A lookup by key finds each row that a scan finds, or fails.
func TestQueryByKeyDoesNotMissRows(t *testing.T) {
	t.Parallel()
	for _, stores := range []map[string]queriedStore{storesOfProcessors(), storesBehindOperators()} {
		for name, store := range stores {
			t.Run(name, func(t *testing.T) { checkQueriesByKey(t, store) })
		}
	}
}

func checkQueriesByKey(t *testing.T, store queriedStore) {
	b := streams.NewBuilder()
	store.add(b)
	topology := build(t, b)
	c := moldautest.Start(t, moldautest.Topics(2, "in", "other", "out"), moldautest.Topics(3, "wide"),
		moldautest.Topics(1, "single"), moldautest.Config("group.initial.rebalance.delay.ms=0"))
	var records []*kgo.Record
	for n := range lookedUpKeys {
		key := []byte{byte('a' + n)}
		for _, topic := range []string{"in", "other", "wide"} {
			records = append(records, &kgo.Record{Topic: topic, Key: key, Value: key})
		}
	}
	c.Produce(t, records...)
	hasExpectedResults := func(app *streams.App) bool {
		rows, err := countRows(app, nil /* key */)
		if err != nil || rows < lookedUpKeys {
			return false
		}
		refused := 0
		for n := range lookedUpKeys {
			var key any = string(rune('a' + n))
			found, err := countRows(app, &key)
			switch {
			case errors.Is(err, streams.ErrStoreUnavailable) || errors.Is(err, streams.ErrNotOwner):
				return false
			case !store.isRouted && strings.Contains(fmt.Sprint(err), "must name the partition"):
				refused++
			case found == 0:
				t.Errorf("the lookup of %s has no rows and the error %v", key, err)
				return true
			}
		}
		return store.isRouted || refused == lookedUpKeys
	}
	runUntil(t, topology, c, "lookups give the expected result", hasExpectedResults)
	runUntil(t, topology, c, "lookups give that result after a restart", hasExpectedResults)
}

// runUntil runs a new instance until isDone returns true.
func runUntil(t *testing.T, topology *streams.Topology, c *moldautest.Cluster, what string,
	isDone func(*streams.App) bool) {
	ctx, stop := context.WithCancel(t.Context())
	apps, wait := startApps(ctx, t, topology, c, 1, (*streams.App).Run)
	defer wait()
	defer stop()
	poll.Until(t, what, func() bool { return isDone(apps[0]) })
}

// An instance that has not written the misplaced key must fail lookups too, with the most useful error.
func TestLaterInstanceKnowsOfMisplacedKey(t *testing.T) {
	t.Parallel()
	const keys = 400 // the sample of a task does not reach the fixed key
	for want, partitioner := range map[string]kgo.Partitioner{
		"must name the partition": kgo.StickyKeyPartitioner(nil),
		"RepartitionInputs":       kgo.RoundRobinPartitioner(),
	} {
		b := streams.NewBuilder()
		saveRowsAnd("last flush", textSource(b, "in"))
		topology := build(t, b)
		c := moldautest.Start(t, moldautest.Topics(2, "in"), moldautest.Config("group.initial.rebalance.delay.ms=0"))
		var records []*kgo.Record
		for n := range keys {
			key := fmt.Append(nil, n)
			records = append(records, &kgo.Record{Topic: "in", Key: key, Value: key})
		}
		producer := c.Client(t, kgo.RecordPartitioner(partitioner))
		if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		hasAllRows := func(app *streams.App) bool {
			rows, _ := countRows(app, nil /* key */)
			return rows == keys+1
		}
		runUntil(t, topology, c, "the store has all rows", hasAllRows)
		var err error
		runUntil(t, topology, c, "a lookup has a result", func(app *streams.App) bool {
			if !hasAllRows(app) {
				return false
			}
			var key any = "0"
			_, err = countRows(app, &key)
			return !errors.Is(err, streams.ErrStoreUnavailable) && !errors.Is(err, streams.ErrNotOwner)
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}

// countRows reads store s as the HTTP handler does. It counts distinct keys.
func countRows(app *streams.App, key *any) (int, error) {
	q, err := storequery.Of(app).Prepare("s", storequery.Request{Key: key})
	if err != nil {
		return 0, err
	}
	partitions, err := q.Partitions()
	if err != nil {
		return 0, err
	}
	keys := make(map[any]bool)
	for _, partition := range partitions {
		_, err := q.Read(partition, nil /* bound */, func(row storequery.Row) bool {
			keys[row.Key] = true
			return true
		})
		if err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}
