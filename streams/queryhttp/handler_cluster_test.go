package queryhttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// storeWriter writes each record to a session store, and under the length of its value to a window
// store.
type storeWriter struct {
	windows  streams.WindowStore[int64, string]
	sessions streams.SessionStore[string, string]
}

func (w storeWriter) Init(*streams.ProcessorContext[string, string]) error { return nil }

func (w storeWriter) Process(c *streams.ProcessorContext[string, string], r streams.Record[string, string]) error {
	session := streams.Windowed[string]{Key: r.Key, Start: r.Time().Add(-5 * time.Millisecond), End: r.Time()}
	return errors.Join(
		w.windows.Open(c).Put(int64(len(r.Value)), r.Time(), r.Value),
		w.sessions.Open(c).Put(session, r.Value),
	)
}

// parseRecords parses records of the form key=value@timestamp. The value - stands for null.
func parseRecords(topic, text string) (records []*kgo.Record) {
	for field := range strings.FieldsSeq(text) {
		var key, value string
		var at int64
		_, _ = fmt.Sscan(strings.NewReplacer("=", " ", "@", " ").Replace(field), &key, &value, &at)
		r := &kgo.Record{Topic: topic, Key: []byte(key), Timestamp: time.UnixMilli(at)}
		if value != "-" {
			r.Value = []byte(value)
		}
		records = append(records, r)
	}
	return records
}

// startApp returns a running application that has committed all its input.
func startApp(t *testing.T) *streams.App {
	b := streams.NewBuilder()
	streams.TableSource(b, "prices", serde.String, serde.String, streams.Materialized("prices"),
		streams.Versioned(time.Hour))
	w := storeWriter{
		windows:  streams.NewWindowStore("windows", serde.Int64, serde.String, time.Second, time.Hour),
		sessions: streams.NewSessionStore("sessions", serde.String, serde.String, time.Hour),
	}
	newWriter := func() streams.Processor[string, string, string, string] { return w }
	streams.Process(streams.Source(b, "in", serde.String, serde.String), newWriter,
		streams.WithStores(w.windows, w.sessions))
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}

	cluster := moldautest.Start(t, moldautest.Topics(3, "in", "prices"))
	cluster.Produce(t, parseRecords("prices", "a=1@10 a=3@30 a=2@20 b=1@10 c=1@10 d=1@10 e=1@10 f=1@10 b=-@20")...)
	cluster.Produce(t, parseRecords("in", "a=x@10 a=y@20 e=z@10")...)
	config := streams.Config{ApplicationID: "app", Brokers: cluster.Addrs(), Logger: slog.New(slog.DiscardHandler)}
	app, err := streams.New(topology, config)
	if err != nil {
		t.Fatal(err)
	}
	if err := app.RunToEnd(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := app.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	t.Cleanup(stop)
	for !app.Status().Ready && !t.Failed() {
		<-time.After(10 * time.Millisecond)
	}
	return app
}

func TestHandler(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	app := startApp(t)
	get := func(target string) (int, string) {
		response := httptest.NewRecorder()
		Handler(app, nil).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, nil))
		return response.Code, response.Body.String()
	}
	a := kgo.StickyKeyPartitioner(nil).ForTopic("in").Partition(&kgo.Record{Key: []byte("a")}, 3)
	for _, c := range []struct {
		target string
		status int
		want   string
	}{
		{"/stores", 200, `{"name":"prices","kind":"versioned","keyType":"string","valueType":"string"}`},
		{"/stores/prices?key=a", 200,
			fmt.Sprintf(`{"rows":[{"key":"a","value":"3","timestamp":30,"partition":%d}],"stale":false}`, a)},
		{"/stores/prices?key=a&at=19", 200, `"value":"1","timestamp":10,"validTo":20,`},
		{"/stores/prices?key=a&at=1970-01-01T00:00:00.020Z", 200, `"value":"2","timestamp":20,"validTo":30,`},
		{"/stores/prices?key=a&at=1970-01-01T01:00:00.020+01:00", 200, `"value":"2","timestamp":20,"validTo":30,`},
		{"/stores/prices?key=a&at=30", 200, `"value":"3","timestamp":30,"partition"`},
		{"/stores/prices?key=a&at=9", 200, `"rows":[]`},
		{"/stores/prices?key=b&at=19", 200, `"value":"1"`},
		{"/stores/prices?key=b&at=20", 200, `"rows":[]`},
		{"/stores/prices?key=b&at=9223372036854775807", 200, `"rows":[]`},
		{"/stores/sessions?key=a&from=11&to=15", 200, `"rows":[{"key":"a","value":"y","start":15,"end":20,`},
		{fmt.Sprintf("/stores/windows?key=1&from=11&partition=%d", a), 200,
			`"rows":[{"key":1,"value":"y","start":20,"end":1020,`},
		{"/stores/windows?key=1", 400, "must name the partition"},
		{"/stores/windows?key=one", 400, "is not a int64"},
		{"/stores/windows?low=1", 400, "needs a key-value store"},
		{"/stores/prices?kye=a", 400, "want one of key"},
		{"/stores/prices?partition=3", 400, "has 3 partitions"},
		{"/stores/prices?limit=0", 400, "from 1 to 10000"},
		{"/stores/prices-history", 404, "unknown store"},
	} {
		if status, body := get(c.target); status != c.status || !strings.Contains(body, c.want) {
			t.Errorf("%s: got %d %s, want %d with %s", c.target, status, body, c.status, c.want)
		}
	}

	for target, want := range map[string]string{
		"/stores/prices?reverse=true":              `"f""e""d""c""a"`,
		"/stores/prices?reverse=true&low=c&high=f": `"e""d""c"`,
		"/stores/prices?prefix=d":                  `"d"`,
	} {
		keys := ""
		for after := ""; after != "&after="; {
			var p page
			_, body := get(target + "&limit=2" + after)
			if err := json.Unmarshal([]byte(body), &p); err != nil {
				t.Fatalf("%s: got the page %s", target, body)
			}
			for _, row := range p.Rows {
				keys += string(row.Key)
			}
			after = "&after=" + p.Next
		}
		if keys != want {
			t.Errorf("the pages of %s have the keys %s, want %s", target, keys, want)
		}
	}

	for target, want := range map[string]string{
		"/stores/prices?low=b&high=f": `["1" "1" "1"]`,
		"/stores/windows?to=15":       `["x" "z"]`, // one key and time in two partitions
		"/stores/sessions?from=0":     `["x" "y" "z"]`,
	} {
		var values []string
		for after := ""; after != "&after="; {
			var p page
			_, body := get(target + "&limit=1" + after)
			if err := json.Unmarshal([]byte(body), &p); err != nil || len(p.Rows) != 1 {
				t.Fatalf("%s: got the page %s", target, body)
			}
			values = append(values, string(p.Rows[0].Value))
			after = "&after=" + p.Next
		}
		slices.Sort(values)
		if fmt.Sprint(values) != want {
			t.Errorf("the pages of %s have %v, want %s", target, values, want)
		}
	}
}
