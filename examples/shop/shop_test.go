package main

import (
	"bytes"
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func start(t *testing.T, build func(*streams.Builder)) *streamtest.Driver {
	t.Parallel()
	b := streams.NewBuilder().UseJSON()
	build(b)
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return streamtest.New(t, topology)
}

// request returns a log line at the given number of minutes after midnight.
func request(minutes float64, host, method, path string) pageviews.Line {
	return pageviews.Line{
		Host:     host,
		Time:     pageviews.Epoch.Add(time.Duration(minutes * float64(time.Minute))),
		Method:   method,
		Path:     path,
		Status:   200,
		Referrer: "-",
		Agent:    "-",
	}
}

// lines returns a generated log in which each line is delayed by up to nine seconds. A final line,
// a day later, closes all windows.
func lines(t *testing.T) (all []pageviews.Line) {
	var text bytes.Buffer
	if err := pageviews.Generate(&text, 1, 30_000); err != nil {
		t.Fatal(err)
	}
	arrival := make(map[pageviews.Line]time.Duration)
	late := rand.New(rand.NewPCG(1, 2))
	for r := pageviews.NewReader(&text); r.Next(); {
		all = append(all, r.Line())
		arrival[r.Line()] = r.Line().Time.Sub(pageviews.Epoch) + time.Duration(late.Int64N(int64(9*time.Second)))
	}
	slices.SortStableFunc(all, func(a, b pageviews.Line) int { return cmp.Compare(arrival[a], arrival[b]) })
	return append(all, request(24*60, "-", "GET", "/"))
}

// TestViews checks that out-of-order lines are counted in the right minute.
func TestViews(t *testing.T) {
	type minute struct {
		page string
		at   time.Time
	}
	d := start(t, views)
	log := streamtest.Input(d, "access-log", serde.String, serde.Text[pageviews.Line]())
	want := make(map[minute]int64)
	all := lines(t)
	for i, l := range all {
		log.Send("", l)
		if i < len(all)-1 {
			want[minute{l.Path, l.Time.UTC().Truncate(time.Minute)}]++
		}
	}
	got := make(map[minute]int64)
	for _, r := range streamtest.Output(d, "views-per-minute", serde.String, serde.JSON[pageViews]()).All() {
		got[minute{r.Key, r.Value.Minute}] += r.Value.Views
	}
	if !maps.Equal(got, want) {
		t.Errorf("%d pages and minutes, a plain count has %d", len(got), len(want))
	}
}

func TestProducts(t *testing.T) {
	d := start(t, products)
	catalogue := streamtest.Input(d, "products", serde.String, serde.JSON[product]())
	log := streamtest.Input(d, "access-log", serde.String, serde.Text[pageviews.Line]())
	catalogue.Send("/shop/item/1000", product{"a boat", 900})
	log.Send("", request(1, "ann", "GET", "/shop/item/1000"))
	log.Send("", request(2, "ann", "GET", "/news"))
	interests := streamtest.Output(d, "interests", serde.String, serde.JSON[interest]())
	if got := interests.Next(); len(got) != 1 || got[0].Value != (interest{"ann", product{"a boat", 900}}) {
		t.Errorf("got %v", got)
	}
	catalogue.Send("/shop/item/1000", product{"a boat", 850})
	d.Restart()
	log.Send("", request(3, "bob", "GET", "/shop/item/1000"))
	if got := interests.Next(); len(got) != 1 || got[0].Value != (interest{"bob", product{"a boat", 850}}) {
		t.Errorf("after a change of the price: %v", got)
	}
}

func TestVisits(t *testing.T) {
	d := start(t, visits)
	log := streamtest.Input(d, "access-log", serde.String, serde.Text[pageviews.Line]())
	for _, l := range []pageviews.Line{
		request(0, "ann", "GET", "/"), request(1, "bob", "GET", "/"), request(30.1, "ann", "GET", "/news"),
		// arrives late and merges two sessions
		request(20, "ann", "POST", "/api/v1/cart"),
		// eve's session has already closed
		request(50, "bob", "GET", "/news"), request(60, "bob", "GET", "/"), request(9, "eve", "GET", "/"),
		request(1000, "-", "GET", "/"),
	} {
		log.Send("", l)
		d.Advance(0) // processes it, as with live input
	}
	got := make(map[string][]visit)
	for _, r := range streamtest.Output(d, "visits", serde.String, serde.JSON[visit]()).All() {
		got[r.Key] = append(got[r.Key], r.Value)
	}
	at := func(minutes int) time.Time { return pageviews.Epoch.Add(time.Duration(minutes) * time.Minute) }
	want := map[string][]visit{"ann": {{at(0), 30.1, 3, 1}}, "bob": {{at(1), 0, 1, 0}, {at(50), 10, 2, 0}}}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestTop(t *testing.T) {
	d := start(t, top)
	log := streamtest.Input(d, "access-log", serde.String, serde.Text[pageviews.Line]())
	hours := make(map[string]map[string]int64)
	for i, l := range lines(t) {
		log.Send("", l)
		hour := l.Time.Truncate(time.Hour).Format(time.RFC3339)
		if hours[hour] == nil {
			hours[hour] = make(map[string]int64)
		}
		hours[hour][l.Path]++
		if i%1000 == 0 {
			if err := d.Run(); err != nil { // each commit updates the list
				t.Fatal(err)
			}
		}
	}
	got := streamtest.Latest(streamtest.Output(d, "top-pages", serde.String, serde.JSON[[]ranked]()))
	for hour, views := range hours {
		var want []ranked
		for page, n := range views {
			want = append(want, ranked{page, n})
		}
		slices.SortFunc(want, func(a, b ranked) int {
			return cmp.Or(cmp.Compare(b.Views, a.Views), cmp.Compare(a.Page, b.Page))
		})
		if !slices.Equal(got[hour], want[:min(10, len(want))]) {
			t.Errorf("%s: %v, want %v", hour, got[hour], want[:min(10, len(want))])
		}
	}
}

func TestFraud(t *testing.T) {
	d := start(t, fraud)
	payments := streamtest.Input(d, "payments", serde.String, serde.JSON[payment]())
	suspicions := streamtest.Output(d, "suspicions", serde.String, serde.JSON[suspicion]())
	at := func(minutes int) time.Time { return pageviews.Epoch.Add(time.Duration(minutes) * time.Minute) }
	payments.SendAt(at(0), "card 1", payment{0.50, "a kiosk"})
	payments.SendAt(at(1), "card 2", payment{900, "a jeweller"})
	d.Crash()
	payments.SendAt(at(9), "card 1", payment{900, "a jeweller"})
	payments.SendAt(at(10), "card 1", payment{800, "another"}) // the trial has expired
	got := suspicions.All()
	if len(got) != 1 || got[0].Key != "card 1" ||
		got[0].Value != (suspicion{payment{900, "a jeweller"}, payment{0.50, "a kiosk"}}) {
		t.Errorf("got %v", got)
	}
}

func TestOrders(t *testing.T) {
	d := start(t, orders)
	in := streamtest.Input(d, "orders", serde.String, serde.JSON[order]())
	at := func(minutes int) time.Time { return pageviews.Epoch.Add(time.Duration(minutes) * time.Minute) }
	in.SendAt(at(10), "order 1", order{"ann", 20})
	in.SendAt(at(11), "order 2", order{"bob", 30})
	in.SendAt(at(11), "order 1", order{"ann", 20})
	d.Crash()
	in.SendAt(at(9), "order 2", order{"bob", 30}) // an out-of-order duplicate
	in.SendAt(at(70), "order 1", order{"ann", 20})
	in.SendAt(at(71), "order 1", order{"eve", 40}) // the number is reused after the window
	var got []string
	for _, r := range streamtest.Output(d, "orders-once", serde.String, serde.JSON[order]()).All() {
		got = append(got, r.Value.Customer)
	}
	if want := []string{"ann", "bob", "eve"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	stored := streamtest.Store(d, "seen",
		streams.TimeWindowedSerde(serde.String, streams.Tumbling(retryWindow, streams.Grace(0))), serde.Bool)
	first := streams.Windowed[string]{Key: "order 1", Start: at(10).UTC(), End: at(70).UTC()}
	if !stored[first] {
		t.Errorf("the store has %v, without %v", stored, first)
	}
}
