package streams

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/state/disk"
)

// The test stores. Windows are 10 ms long, and both stores have a retention of 100 ms.
var (
	testWindowStore  = NewWindowStore("windows", serde.String, serde.String, millis(10), millis(100))
	testSessionStore = NewSessionStore("sessions", serde.String, serde.String, millis(100))
)

// windowScanner is the part that WindowHandle and SessionHandle have in common.
type windowScanner interface {
	Fetch(key string, from, to time.Time, opts ...ScanOption) iter.Seq2[KeyValue[Windowed[string], string], error]
	All() iter.Seq2[KeyValue[Windowed[string], string], error]
}

// storeCommandProcessor executes each record as a command on a window or session store and forwards
// the result.
type storeCommandProcessor struct {
	sessions bool
	store    windowScanner
	get      func(Windowed[string]) (string, bool, error)
	put      func(Windowed[string], string) error
	remove   func(Windowed[string]) error
}

func (p *storeCommandProcessor) Init(c *ProcessorContext[string, string]) error {
	if p.sessions {
		s := testSessionStore.Open(c)
		p.store = s
		p.get = s.Get
		p.put = s.Put
		p.remove = s.Delete
		return nil
	}
	s := testWindowStore.Open(c)
	p.store = s
	p.get = func(w Windowed[string]) (string, bool, error) { return s.Get(w.Key, w.Start) }
	p.put = func(w Windowed[string], v string) error { return s.Put(w.Key, w.Start, v) }
	p.remove = func(w Windowed[string]) error { return s.Delete(w.Key, w.Start) }
	return nil
}

func (p *storeCommandProcessor) Process(c *ProcessorContext[string, string], r Record[string, string]) (err error) {
	var command, value string
	var start, end moldau.Timestamp
	if _, err := fmt.Sscan(r.Value, &command, &start, &end, &value); err != nil {
		return err
	}
	w := newWindowed(r.Key, start, end)
	switch command {
	case "put":
		return p.put(w, value)
	case "delete":
		return p.remove(w)
	case "get":
		var ok bool
		value, ok, err = p.get(w)
		if !ok {
			value = "none"
		}
	case "between":
		value, err = formatRows(p.store.Fetch(r.Key, w.Start, w.End), true, nil)
	case "all":
		value, err = formatRows(p.store.All(), !p.sessions, nil)
	case "thin": // delete all entries with the given value
		_, err = formatRows(p.store.All(), !p.sessions, func(row KeyValue[Windowed[string], string]) error {
			if row.Value == value {
				return p.remove(row.Key)
			}
			return nil
		})
	}
	r.Value = value
	c.Forward(r)
	return err
}

// formatRows returns the rows as sorted text. It calls f, if not nil, for each row, and checks the
// time order per key if ordered is set.
func formatRows(
	rows iter.Seq2[KeyValue[Windowed[string], string], error],
	ordered bool,
	f func(KeyValue[Windowed[string], string]) error,
) (string, error) {
	var all []string
	last := make(map[string]moldau.Timestamp)
	for row, err := range rows {
		if err == nil && ordered && row.Key.start() < last[row.Key.Key] {
			err = fmt.Errorf("%v comes after %v", row.Key, last[row.Key.Key])
		}
		if err == nil && f != nil {
			err = f(row)
		}
		if err != nil {
			return "", err
		}
		last[row.Key.Key] = row.Key.start()
		all = append(all, fmt.Sprint(row))
	}
	slices.Sort(all)
	return strings.Join(all, " "), nil
}

// TestWindowStores checks against a model that entries are visible until their retention ends,
// whether they are committed, dirty or evicted, and after each kind of restart (ST-48, ST-91).
func TestWindowStores(t *testing.T) {
	t.Parallel()
	for _, sessions := range []bool{false, true} {
		for _, mode := range []string{"large cache", "small cache", "on disk"} {
			t.Run(fmt.Sprintf("%s, sessions %t", mode, sessions), func(t *testing.T) {
				t.Parallel()
				b := NewBuilder()
				stores := WithStores(testWindowStore)
				if sessions {
					stores = WithStores(testSessionStore)
				}
				Process(stringSource(b,
					"in"),
					func() Processor[string, string, string, string] { return &storeCommandProcessor{sessions: sessions} }, stores).To("out")
				s := newTestApp(t, b, 1, "in", "out")
				if mode != "large cache" {
					s.config.CacheBytes = 3000
				}
				engine := func() state.Engine { return state.NewMemory() }
				if mode == "on disk" {
					engine = func() state.Engine {
						engine, err := disk.Open(t.TempDir(), disk.Options{CacheBytes: 1 << 20})
						if err != nil {
							t.Fatal(err)
						}
						t.Cleanup(func() { _ = engine.Close() })
						return engine
					}
				}
				s.config.Engine = engine()
				s.restart()
				m := windowStoreModel{sessions: sessions, rows: make(map[Windowed[string]]string)}
				r := rand.New(rand.NewPCG(7, 7))
				for i := range 1500 {
					s.send("in", 0, m.next(r, moldau.Timestamp(i/3)))
					switch r.IntN(60) {
					case 0, 1:
						s.processAll()
					case 2:
						s.processAll()
						s.kill()
						if r.IntN(8) == 0 {
							s.config.Engine = engine()
						}
						s.restart()
					}
				}
				s.processAll()
				out := s.read("out")
				for i, r := range out {
					if string(r.Value) != m.want[i] {
						t.Fatalf("result %d, at %d, is\n%s, want\n%s", i, r.Timestamp, r.Value, m.want[i])
					}
				}
				if len(out) != len(m.want) {
					t.Errorf("%d results, want %d", len(out), len(m.want))
				}
			})
		}
	}
}

// windowStoreModel computes the expected output of a storeCommandProcessor.
type windowStoreModel struct {
	sessions bool
	rows     map[Windowed[string]]string
	now      moldau.Timestamp
	want     []string
}

// next generates a random command with a timestamp near now and records its expected result.
func (m *windowStoreModel) next(r *rand.Rand, now moldau.Timestamp) record.Record {
	at := max(0, now-moldau.Timestamp(r.IntN(20)))
	m.now = max(m.now, at)
	key := string(rune('a' + r.IntN(26)))
	start := max(0, at-moldau.Timestamp(r.IntN(130)))
	end := start + 10
	if m.sessions {
		end = start + moldau.Timestamp(r.IntN(30))
	}
	w := newWindowed(key, start, end)
	rows := m.find(func(other Windowed[string]) bool { return other.Key == w.Key })
	if len(rows) > 0 && r.IntN(2) == 0 {
		w = rows[r.IntN(len(rows))].Key
	}
	value := fmt.Sprint(r.IntN(9))
	command := []string{"put", "put", "put", "delete", "get", "between", "between", "all", "thin"}[r.IntN(9)]
	if command == "thin" && r.IntN(10) > 0 {
		command = "put"
	}
	switch command {
	case "put":
		m.rows[w] = value
	case "delete":
		delete(m.rows, w)
	case "get":
		result := "none"
		for _, row := range m.find(func(one Windowed[string]) bool { return one == w }) {
			result = row.Value
		}
		m.want = append(m.want, result)
	case "between":
		m.expectRows(func(one Windowed[string]) bool {
			return one.Key == w.Key && one.start() <= w.end() &&
				(one.start() >= w.start() || (m.sessions && one.end() >= w.start()))
		})
	case "all":
		m.expectRows(func(Windowed[string]) bool { return true })
	case "thin":
		for _, row := range m.find(func(one Windowed[string]) bool { return m.rows[one] == value }) {
			delete(m.rows, row.Key)
		}
		m.want = append(m.want, value)
	}
	return record.Record{
		Key:       []byte(w.Key),
		Value:     fmt.Appendf(nil, "%s %d %d %s", command, w.start(), w.end(), value),
		Timestamp: at,
	}
}

// find returns the unexpired rows that match, sorted as by formatRows.
func (m *windowStoreModel) find(match func(Windowed[string]) bool) (rows []KeyValue[Windowed[string], string]) {
	for w, value := range m.rows {
		last := w.start()
		if m.sessions {
			last = w.end()
		}
		if last >= m.now-100 && match(w) {
			rows = append(rows, KeyValue[Windowed[string], string]{w, value})
		}
	}
	slices.SortFunc(rows, func(a, b KeyValue[Windowed[string], string]) int {
		return strings.Compare(fmt.Sprint(a), fmt.Sprint(b))
	})
	return rows
}

func (m *windowStoreModel) expectRows(match func(Windowed[string]) bool) {
	var all []string
	for _, row := range m.find(match) {
		all = append(all, fmt.Sprint(row))
	}
	m.want = append(m.want, strings.Join(all, " "))
}

// TestWindowStoreBytes checks that the changelogs use Kafka Streams' format and that entries expire
// by event time (section 1.9 of docs/internals/streams-contract.md).
func TestWindowStoreBytes(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	Process(in, func() Processor[string, string, string, string] { return &storeCommandProcessor{} },
		WithStores(testWindowStore))
	Process(in, func() Processor[string, string, string, string] { return &storeCommandProcessor{sessions: true} },
		WithStores(testSessionStore))
	s := newTestApp(t, b, 1, "in")
	s.send("in", 0, parseRecord("k=put 1 3 v@5"))
	s.processAll()
	s.send("in", 0, parseRecord("k=delete 1 3 v@6"))
	s.processAll()
	for store, want := range map[string]string{
		"windows":  "k\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00",
		"sessions": "k\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x01",
	} {
		got, want := s.outputs("app-"+store+"-changelog"), want+"=v@5 "+want+"=-@6"
		if got != want {
			t.Errorf("%s: %q, want %q", store, got, want)
		}
	}
	for at := range 20 {
		s.send("in", 0, parseRecord(fmt.Sprintf("k=put %d %d v@%d", at*100, at*100, at*100)))
		s.now = s.now.Add(time.Minute)
		s.processAll()
	}
	for _, store := range []string{"windows", "sessions"} {
		if n := len(s.read("app-" + store + "-changelog")); n > 6 {
			t.Errorf("changelog of %s has %d of 20 records, but only 2 are within retention", store, n)
		}
	}
}
