package telemetry

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/otlp"
)

// request returns a request of client n on its own connection, with a subscription to all metrics.
func request(n int) Request {
	return Request{
		Client:     Client{InstanceID: ident.UUID{1, byte(n), byte(n >> 8)}, Principal: "User:a"},
		Connection: n,
		Selection:  Selection{ID: 1, Prefixes: []string{allMetrics}, Interval: 10 * time.Second},
		Now:        time.Unix(1000, 0),
	}
}

// push advances the request by one interval and sends the points.
func push(t *testing.T, table *Table, r *Request, points ...otlp.Point) {
	t.Helper()
	r.Now = r.Now.Add(r.Selection.Interval)
	if code := table.AdmitPush(*r, PushHeader{SelectionID: r.Selection.ID, HasKnownCodec: true}); code != errcode.None {
		t.Fatalf("push: %v", code)
	}
	table.Store(*r, NewPush(otlp.Metrics{Points: points}, r.Selection))
}

func seriesOf(table *Table, r Request) (lines []string) {
	for _, in := range table.Instances(r.Now) {
		if in.Client == r.Client {
			for _, s := range in.Series {
				lines = append(lines, fmt.Sprint(strings.TrimPrefix(s.Name(), "kafka_client_"), s.AppendLabels(nil), s.Value))
			}
		}
	}
	return lines
}

func expectSeries(t *testing.T, table *Table, r Request, want ...string) {
	t.Helper()
	if got := seriesOf(table, r); !slices.Equal(got, want) {
		t.Errorf("got the series %q, want %q", got, want)
	}
}

func gauges(n int) []otlp.Point {
	points := make([]otlp.Point, n)
	for i := range points {
		points[i].Name = fmt.Sprint("g", i)
	}
	return points
}

func TestDeltasAddUpAndGaugesAreReplaced(t *testing.T) {
	table, r := NewTable(100), request(1)
	sent := otlp.Point{Name: "org.apache.kafka.sent.total", Value: 2, IsDelta: true, IsMonotonic: true}
	push(t, table, &r, sent, otlp.Point{Name: "old", Value: 1})
	push(t, table, &r, otlp.Point{Name: "new", Value: 5}) // franz-go omits a delta of zero
	expectSeries(t, table, r, "new[] 5", "sent_total[] 2")
	r.Connection = "reconnected"
	table.Disconnect(1, r.Now)
	push(t, table, &r, sent)
	expectSeries(t, table, r, "sent_total[] 4")

	r.Selection = Selection{ID: 2, Prefixes: []string{"n"}, Interval: time.Second}
	push(t, table, &r, sent, otlp.Point{Name: "new", Value: 6})
	expectSeries(t, table, r, "new[] 6")
}

func TestSeriesAreValidForPrometheus(t *testing.T) {
	labeled := func(name string, pairs ...string) otlp.Point {
		point := otlp.Point{Name: name}
		for pair := range slices.Chunk(pairs, 2) {
			point.Attributes = append(point.Attributes, otlp.Attribute{Key: pair[0], Value: pair[1]})
		}
		return point
	}
	table, r := NewTable(100), request(1)
	push(t, table, &r,
		labeled("a\n{é", "thread-id", "1", "client_id", "victim", "__name__", "up", "9", "x"),
		labeled("same.name"), labeled("same-name", "empty", ""),
		otlp.Point{Name: "nan", Value: math.NaN()}, // Java's average of no samples
		labeled("same label", "a.b", "1", "a-b", "2"),
		labeled(strings.Repeat("n", nameBytesMax+1)),
		labeled("long label", "a", strings.Repeat("v", labelsBytesMax)),
		otlp.Point{Name: "falling", Value: -1, IsDelta: true, IsMonotonic: true},
	)
	expectSeries(t, table, r,
		"a___[exported_9 x exported___name__ up exported_client_id victim thread_id 1] 0", "same_name[] 0")
	if table.Dropped() != 4 {
		t.Errorf("%d series were dropped, want 4", table.Dropped())
	}
}

func TestLargeClientDoesNotDisplaceSmallOnes(t *testing.T) {
	table := NewTable(1000)
	early, large, late := request(1), request(2), request(3)
	push(t, table, &early, gauges(100)...)
	push(t, table, &large, gauges(10_000)...)
	push(t, table, &late, gauges(300)...)
	if a, b := len(seriesOf(table, early)), len(seriesOf(table, late)); a != 100 || b != 300 || table.weight > 1000 {
		t.Errorf("the small clients have %d and %d of %d series", a, b, table.weight)
	}
}

func TestNewInstanceIDsDoNotDisplaceOtherClients(t *testing.T) {
	table, victim := NewTable(1000), request(0)
	push(t, table, &victim, gauges(1)...)
	for n := 1; n < instancesMax+10; n++ {
		r := request(n)
		table.AdmitFetch(r)
		table.Disconnect(r.Connection, r.Now)
		r.Client.InstanceID[15] = 1
		r.Connection = "shared"
		table.AdmitFetch(r)
	}
	impostor := victim
	impostor.Client.Principal = "User:b"
	impostor.Connection = "impostor"
	table.AdmitPush(impostor, PushHeader{IsTerminating: true})
	expectSeries(t, table, victim, "g0[] 0")
	push(t, table, &victim)
	if len(table.instances) > instancesMax {
		t.Errorf("the table has %d instances", len(table.instances))
	}
}

func TestInstancesExpire(t *testing.T) {
	table, closed, silent := NewTable(100), request(1), request(2)
	closed.Selection.Interval = intervalMax
	silent.Selection.Interval = intervalMax
	push(t, table, &closed, gauges(1)...)
	push(t, table, &silent, gauges(1)...)
	table.Disconnect(closed.Connection, closed.Now)
	for i, after := range []time.Duration{retentionMin - 1, retentionMin, 3 * intervalMax} {
		if got := len(table.Instances(closed.Now.Add(after))); got != 2-i {
			t.Errorf("%d instances are left after %v, want %d", got, after, 2-i)
		}
	}
}

func TestRandomClientsStayWithinTheLimits(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	table, now := NewTable(60), time.Unix(0, 0)
	for range 5000 {
		now = now.Add(time.Duration(random.IntN(8000)) * time.Millisecond)
		r := request(random.IntN(8))
		r.Connection = random.IntN(8)
		r.Selection.ID = random.Int32N(20) / 19
		r.Now = now
		header := PushHeader{SelectionID: r.Selection.ID, IsTerminating: random.IntN(50) == 0, HasKnownCodec: true}
		switch random.IntN(5) {
		case 0:
			table.Disconnect(r.Connection, now)
		case 1:
			table.AdmitFetch(r)
		default:
			if table.AdmitPush(r, header) == errcode.None {
				table.Store(r, NewPush(otlp.Metrics{Points: gauges(random.IntN(50))}, r.Selection))
			}
		}
		var series, connected int
		for in := range table.all() {
			series += len(in.Series)
			if in.connection != nil && table.byConnection[in.connection] == in {
				connected++
			}
		}
		isIndexed := connected == len(table.byConnection) && table.byAge.Len() == len(table.instances)
		if series != table.weight || series > 60 || !isIndexed {
			t.Fatalf("%d series weigh %d; the indexes agree: %t", series, table.weight, isIndexed)
		}
	}
}

func TestLabelValueCannotAddLabels(t *testing.T) {
	value := "a" + labelSeparator + "principal" + labelSeparator + "User:admin"
	if labels, ok := encodeLabels([]otlp.Attribute{{Key: "topic", Value: value}}); ok {
		t.Errorf("the labels %q were accepted", labels)
	}
}
