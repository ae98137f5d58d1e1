package streams

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// The versions of a type. Their zero values show no field in JSON.
type (
	withCents struct {
		Orders, Cents int `json:",omitempty"`
	}
	withSpent struct {
		Orders, Spent int `json:",omitempty"`
	}
	withOrders struct {
		Orders int `json:",omitempty"`
	}
)

// passing returns a topology that sends a V through the named kind of operator.
func passing[V any](kind string) *Builder {
	b := NewBuilder().UseJSON()
	in := stringSource(b, "in")
	zero := func(string) (v V) { return v }
	switch kind {
	case "repartition":
		MapValues(in, zero).Repartition()
	case "key":
		MapKeys(in, zero).Repartition()
	case "grouping":
		grouped := GroupBy(MapValues(in, zero), func(k string, _ V) string { return k })
		Aggregate(grouped, func() int { return 0 }, func(string, V, int) int { return 1 })
	case "count":
		GroupBy(MapValues(in, zero), func(k string, _ V) string { return k }).Count()
	case "table grouping":
		grouped := GroupTable(in.ToTable(), func(k, v string) (string, V) { return k, zero(v) })
		one := func(string, V, int) int { return 1 }
		AggregateTable(grouped, func() int { return 0 }, one, one)
	case "distinct":
		CountDistinct(in.GroupByKey(), func(_, v string) V { return zero(v) })
	case "windows":
		ReduceWindows(MapValues(in, zero).GroupByKey(), Tumbling(time.Hour, Grace(0)), func(v, _ V) V { return v })
	}
	return b
}

type nestedFields[V any] struct {
	Lines map[string][]*V
	Next  *nestedFields[V]
}

// selfDecoding hides the fields of V from the comparison of names.
type selfDecoding[V any] map[string]V

func (s *selfDecoding[V]) UnmarshalJSON(b []byte) error {
	return json.Unmarshal(b, (*map[string]V)(s))
}

func TestChangedFieldNames(t *testing.T) {
	t.Parallel()
	type (
		tagged struct {
			Orders int
			Spent  int `json:"cents"`
		}
		embedding struct {
			withOrders
			Cents int
		}
		change struct {
			before, after *Builder
			err, warning  string
		}
	)
	cents := selfDecoding[withCents]{"inner": {Cents: 1}}
	spent := selfDecoding[withSpent]{}
	structKeys := serde.JSON[withOrders]()
	changes := map[string]change{
		"in a field with an unmarshaler": {
			before:  storingJSON(struct{ Money selfDecoding[withCents] }{cents}),
			after:   storingJSON(struct{ Money selfDecoding[withSpent] }{spent}),
			warning: "lacks the stored fields money.inner.cents",
		},
		"only the key has names": {
			before: storing(structKeys, withOrders{}, serde.JSON[selfDecoding[withCents]](), cents),
			after:  storing(structKeys, withOrders{}, serde.JSON[selfDecoding[withSpent]](), spent),
			err:    "lacks the stored fields inner.cents",
		},
		"renamed": {
			before: storingJSON(withCents{}),
			after:  storingJSON(withSpent{}),
			err:    "store rows has lost value.Cents and gained value.Spent",
		},
		"in empty containers": {
			before: storingJSON(nestedFields[withCents]{}),
			after:  storingJSON(nestedFields[withSpent]{}),
			err:    "lost value.Lines.Cents and gained value.Lines.Spent",
		},
		"in an Opt": {
			before: storingJSON([]Opt[withCents]{}),
			after:  storingJSON([]Opt[withSpent]{}),
			err:    "moldau streams accept app --fields",
		},
		"removed":  {before: storingJSON(withCents{}), after: storingJSON(withOrders{}), warning: "has value.Cents"},
		"added":    {before: storingJSON(withOrders{}), after: storingJSON(withCents{})},
		"tagged":   {before: storingJSON(withCents{}), after: storingJSON(tagged{})},
		"embedded": {before: storingJSON(withCents{}), after: storingJSON(embedding{})},
		"distinct": {before: passing[withOrders]("distinct"), after: passing[withCents]("distinct"), err: "id.Cents"},
		"not sent": {before: passing[withCents]("count"), after: passing[withSpent]("count")},
	}
	for _, kind := range []string{"repartition", "key", "grouping", "table grouping", "windows"} {
		changes[kind] = change{before: passing[withCents](kind), after: passing[withSpent](kind), err: `json:"Cents"`}
	}
	for name, c := range changes {
		t.Run(name, func(t *testing.T) {
			s := newTestApp(t, c.before, 3, "in")
			log := s.captureLog()
			s.sendAll("in", "k=v@1")
			s.processAll()
			s.config.Engine = state.NewMemory()
			err := s.upgrade(c.after)
			if (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("got error %v, want %q", err, c.err)
			}
			hasWarned := strings.Contains(log.String(), "discarded")
			if hasWarned != (c.warning != "") || !strings.Contains(log.String(), c.warning) {
				t.Errorf("want %q in the log:\n%s", c.warning, log)
			}
			if err := s.upgrade(c.before); err != nil {
				t.Errorf("the rollback failed: %v", err)
			}
		})
	}
}

func TestFieldIsReplacedInTwoDeployments(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, storingJSON(withCents{Orders: 1, Cents: 2}), 2, "in")
	s.sendAll("in", "k=v@1")
	s.processAll()
	for _, b := range []*Builder{storingJSON(withOrders{}), storingJSON(withSpent{})} {
		if err := s.upgrade(b); err != nil {
			t.Fatal(err)
		}
	}
}

type eightFields[V any] struct{ One, Two, Three, Four, Five, Six, Seven, Eight *V }

func TestTooManyFieldsDisplaceNoOthers(t *testing.T) {
	t.Parallel()
	addWideStore := func(b *Builder) *Builder {
		type wide = eightFields[eightFields[eightFields[int]]]
		MapValues(stringSource(b, "wide"), func(string) wide { return wide{} }).ToTable()
		return b
	}
	s := newTestApp(t, addWideStore(passing[withCents]("windows")), 1, "in", "wide")
	s.sendAll("wide", "k=v@1")
	s.processAll()
	offsets, _ := s.cluster.AllOffsets(t.Context(), application)
	for _, o := range offsets {
		if len(o.Metadata) > 4096 {
			t.Errorf("the metadata of %v has %d bytes", o.TopicPartition, len(o.Metadata))
		}
	}
	if err := s.upgrade(addWideStore(passing[withSpent]("windows"))); !strings.Contains(fmt.Sprint(err), "renamed") {
		t.Errorf("got error %v", err)
	}
}

func keyedBy[K any]() *Builder {
	var key K
	return storing(serde.JSON[K](), key, serde.Int64, 1)
}

// No upstream task may run with the new keys. The error must thus come from the check at the start, and
// not from the store's task.
func TestChangedKeysAreRefusedAtTheStart(t *testing.T) {
	t.Parallel()
	type (
		key       struct{ Region, User string }
		lowercase struct {
			Region string `json:"region"`
			User   string
		}
	)
	for name, c := range map[string]struct{ before, after *Builder }{
		"added":         {keyedBy[key](), keyedBy[struct{ Region, User, Shop string }]()},
		"removed":       {keyedBy[key](), keyedBy[struct{ User string }]()},
		"renamed":       {keyedBy[key](), keyedBy[struct{ Area, User string }]()},
		"reordered":     {keyedBy[key](), keyedBy[struct{ User, Region string }]()},
		"lowercase":     {keyedBy[key](), keyedBy[lowercase]()},
		"from a string": {storing(serde.String, "k", serde.Int64, 1), keyedBy[key]()},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestApp(t, c.before, 3, "in")
			s.sendAll("in", "k=v@1")
			s.processAll()
			if err := s.upgrade(c.after); !strings.Contains(fmt.Sprint(err), "its keys have changed from") {
				t.Errorf("got error %v", err)
			}
			if err := s.upgrade(c.before); err != nil {
				t.Errorf("the rollback failed: %v", err)
			}
		})
	}
}

func TestKeysOfAnEmptyStoreMayChange(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, keyedBy[withOrders](), 1, "in")
	s.processAll()
	if err := s.upgrade(keyedBy[withCents]()); err != nil {
		t.Error(err)
	}
}
