// Package enginetest is a conformance suite for implementations of state.Engine.
package enginetest

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau/streams/state"
)

// Model is a map-based reference implementation of an engine.
type Model map[string]string

// Apply applies b to the model.
func (m Model) Apply(b *state.Batch) {
	for c := range b.All() {
		switch c.Op {
		case state.Set:
			m[string(c.Key)] = string(c.Value)
		case state.Delete:
			delete(m, string(c.Key))
		case state.DeleteRange:
			maps.DeleteFunc(m, func(k, _ string) bool { return k >= string(c.Key) && k < string(c.Value) })
		}
	}
}

// Clone returns a copy.
func (m Model) Clone() Model { return maps.Clone(m) }

// Check fails the test unless e has exactly the model's rows.
func (m Model) Check(t rapid.TB, e state.Engine) {
	t.Helper()
	have := read(t, e.Scan(nil, nil, false /* backward */))
	if want := m.rows("", "", false /* backward */); !slices.Equal(have, want) {
		t.Fatalf("the engine has %d rows, the model %d:\n%.2000q\n%.2000q", len(have), len(m), have, want)
	}
}

type row struct{ key, value string }

// rows returns the rows in [low, high). An empty high means no upper bound.
func (m Model) rows(low, high string, backward bool) (rows []row) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if k >= low && (high == "" || k < high) {
			rows = append(rows, row{k, m[k]})
		}
	}
	if backward {
		slices.Reverse(rows)
	}
	return rows
}

func read(t rapid.TB, rows state.Rows) (all []row) {
	t.Helper()
	for rows.Next() {
		all = append(all, row{string(rows.Key()), string(rows.Value())})
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	if err := rows.Close(); err != nil {
		t.Fatal(err)
	}
	return all
}

// Keys generates keys from a small set, so that changes collide. Some keys are prefixes of others.
func Keys() *rapid.Generator[string] {
	return rapid.Custom(func(t *rapid.T) string {
		key := fmt.Sprintf("%03d", rapid.IntRange(0, 400).Draw(t, "key"))
		return key + string(bytes.Repeat([]byte{0}, rapid.IntRange(0, 1).Draw(t, "zeros")))
	})
}

// Fill adds arbitrary changes to b.
func Fill(t *rapid.T, b *state.Batch) {
	value := rapid.Custom(func(t *rapid.T) []byte {
		return bytes.Repeat([]byte{rapid.Byte().Draw(t, "byte")},
			rapid.SampledFrom([]int{0, 1, 8, 100, 3000}).Draw(t, "size"))
	})
	for range rapid.IntRange(0, 60).Draw(t, "changes") {
		key := Keys().Draw(t, "key")
		switch rapid.IntRange(0, 19).Draw(t, "op") {
		case 0:
			b.DeleteRange([]byte(key), []byte(Keys().Draw(t, "high")))
		case 1, 2, 3, 4, 5:
			b.Delete([]byte(key))
		default:
			b.Set([]byte(key), value.Draw(t, "value"))
		}
	}
}

// Run checks an engine against the model. open returns an empty engine. reopen closes and reopens a
// persistent engine, and is nil for a volatile one.
func Run(t *testing.T, open func(t rapid.TB) state.Engine, reopen func(t rapid.TB, e state.Engine) state.Engine) {
	t.Run("model", rapid.MakeCheck(func(t *rapid.T) { testModel(t, open(t), reopen) }))
	t.Run("readers see whole batches", func(t *testing.T) { testAtomicBatches(t, open(t)) })
	t.Run("many rows", func(t *testing.T) {
		if testing.Short() {
			t.Skip("writes several megabytes")
		}
		testLargeBatches(t, open(t))
	})
}

func testModel(t *rapid.T, e state.Engine, reopen func(rapid.TB, state.Engine) state.Engine) {
	rows := Model{}
	type snapshot struct {
		rows state.Rows
		want []row
	}
	var open []snapshot
	finish := func() {
		for _, s := range open {
			if have := read(t, s.rows); !slices.Equal(have, s.want) {
				t.Fatalf("a scan saw later batches: %.1000q, want %.1000q", have, s.want)
			}
		}
		open = nil
	}
	var b state.Batch
	for range rapid.IntRange(1, 12).Draw(t, "steps") {
		b.Reset()
		Fill(t, &b)
		if err := e.Apply(&b); err != nil {
			t.Fatal(err)
		}
		rows.Apply(&b)
		checkLookups(t, e, rows)
		checkSeeks(t, e, rows)

		low := Keys().Draw(t, "low")
		high := Keys().Draw(t, "high")
		backward := rapid.Bool().Draw(t, "backward")
		if rapid.IntRange(0, 3).Draw(t, "unbounded") == 0 {
			high = ""
		}
		var bound []byte
		if high != "" {
			bound = []byte(high)
		}
		open = append(open, snapshot{e.Scan([]byte(low), bound, backward), rows.rows(low, high, backward)})
		if rapid.IntRange(0, 2).Draw(t, "finish") == 0 {
			finish()
		}
		if reopen != nil && rapid.IntRange(0, 5).Draw(t, "reopen") == 0 {
			finish()
			e = reopen(t, e)
		}
	}
	finish()
	rows.Check(t, e)
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

// checkSeeks moves one iterator to random keys, also after it has reached its end.
func checkSeeks(t *rapid.T, e state.Engine, model Model) {
	rows := e.Scan(nil, nil, false /* backward */)
	for _, key := range rapid.SliceOfN(Keys(), 0, 4).Draw(t, "seeks") {
		want := model.rows(key, "", false /* backward */)
		if rapid.Bool().Draw(t, "backward") {
			rows.SeekBackward([]byte(key))
			want = model.rows("", key, true /* backward */)
		} else {
			rows.Seek([]byte(key))
		}
		for _, r := range want[:min(len(want), 3)] {
			if !rows.Next() || string(rows.Key()) != r.key {
				t.Fatalf("after a seek to %q, the iterator did not reach %q", key, r.key)
			}
		}
		if len(want) <= 3 && rows.Next() {
			t.Fatalf("after a seek to %q, the iterator has the extra key %q", key, rows.Key())
		}
	}
	if err := rows.Close(); err != nil {
		t.Fatal(err)
	}
}

// checkLookups compares Get and GetMany with the model for random keys.
func checkLookups(t *rapid.T, e state.Engine, rows Model) {
	lookups := slices.Compact(slices.Sorted(slices.Values(rapid.SliceOfN(Keys(), 0, 30).Draw(t, "lookups"))))
	keys := make([][]byte, len(lookups))
	want := make(map[int]string)
	for i, key := range lookups {
		keys[i] = []byte(key)
		value, found, err := e.Get(keys[i], []byte("before"))
		if err != nil {
			t.Fatal(err)
		}
		wantValue, ok := rows[key]
		if found != ok || string(value) != "before"+wantValue {
			t.Fatalf("%q has %.40q, %t; want %.40q, %t", key, value, found, wantValue, ok)
		}
		if ok {
			want[i] = wantValue
		}
	}
	have := make(map[int]string)
	if err := e.GetMany(keys, func(i int, value []byte) { have[i] = string(value) }); err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(have, want) {
		t.Fatalf("GetMany(%.200q) = %.400v, want %.400v", lookups, have, want)
	}
}

// testAtomicBatches writes one value to many keys per batch, and checks that a concurrent reader
// never sees two different values.
func testAtomicBatches(t *testing.T, e state.Engine) {
	const keys, batches = 300, 100
	var done atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() { // ends after its batches
		defer done.Store(true)
		var b state.Batch
		for n := range batches {
			b.Reset()
			for i := range keys {
				b.Set(fmt.Appendf(nil, "%05d", i), []byte{byte(n)})
			}
			if err := e.Apply(&b); err != nil {
				t.Error(err)
				return
			}
		}
	})
	defer writer.Wait()
	for running := true; running; {
		running = !done.Load()
		rows := read(t, e.Scan(nil, nil, false /* backward */))
		if len(rows) != 0 && len(rows) != keys {
			t.Fatalf("%d rows, want all %d or none", len(rows), keys)
		}
		for _, r := range rows {
			if r.value != rows[0].value {
				t.Fatalf("key %s is from batch %d, but key %s is from batch %d",
					rows[0].key, rows[0].value[0], r.key, r.value[0])
			}
		}
	}
	writer.Wait()
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

// testLargeBatches applies batches of several megabytes, as a restore does, and then deletes most
// rows.
func testLargeBatches(t *testing.T, e state.Engine) {
	rows := Model{}
	var b state.Batch
	apply := func() {
		if err := e.Apply(&b); err != nil {
			t.Fatal(err)
		}
		rows.Apply(&b)
		b.Reset()
	}
	value := bytes.Repeat([]byte("value"), 20)
	for part := range 3 {
		for i := range 50_000 {
			b.Set(fmt.Appendf(nil, "%06d", (i*7919+part*31)%100_000), append(value[:90:90], byte(part), byte(i)))
		}
		b.Delete(fmt.Appendf(nil, "%06d", part))
		apply()
	}
	rows.Check(t, e)
	b.DeleteRange([]byte("000100"), []byte("099000"))
	b.Set([]byte("050000"), []byte("again"))
	apply()
	rows.Check(t, e)
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}
