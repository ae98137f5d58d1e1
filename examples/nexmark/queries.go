package nexmark

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// Input topics. Persons and auctions are keyed by their ID, and bids by auction ID. Query n writes
// the topic qn.
const (
	Persons  = "persons"
	Auctions = "auctions"
	Bids     = "bids"
)

// Queries lists the implemented query numbers.
var Queries = []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 11, 12}

// market holds the inputs that the queries share.
type market struct {
	persons  streams.Stream[int64, Person]
	auctions streams.Stream[int64, Auction]
	bids     streams.Stream[int64, Bid]
	sales    streams.Table[int64, sale]
}

// Build returns one topology with all queries, which reads each topic once.
func Build() (*streams.Topology, error) {
	b := streams.NewBuilder().UseJSON()
	m := market{
		persons:  streams.Source(b, Persons, serde.Int64, serde.JSON[Person]()),
		auctions: streams.Source(b, Auctions, serde.Int64, serde.JSON[Auction]()),
		bids:     streams.Source(b, Bids, serde.Int64, serde.JSON[Bid]()),
	}
	m.sales = sales(m)
	for _, query := range []func(market){q0, q1, q2, q3, q4, q5, q6, q7, q8, q11, q12} {
		query(m)
	}
	return b.Build()
}

// q0 passes bids through unchanged.
func q0(m market) { m.bids.To("q0") }

// q1 converts bid prices from dollars to euros, at 0.908 euros per dollar.
func q1(m market) {
	streams.MapValues(m.bids, func(b Bid) Bid {
		b.Price = b.Price * 908 / 1000
		return b
	}).To("q1")
}

// q2 selects the bid prices of every 123rd auction.
func q2(m market) {
	some := m.bids.Filter(func(auction int64, _ Bid) bool { return auction%123 == 0 })
	streams.MapValues(some, func(b Bid) int64 { return b.Price }).To("q2")
}

// Offer is an auction with its seller's name and location.
type Offer struct {
	Auction           int64
	Name, City, State string
}

// q3 finds the auctions in category 10 whose sellers live in OR, ID or CA.
func q3(m market) {
	near := m.persons.Filter(func(_ int64, p Person) bool {
		return p.State == "OR" || p.State == "ID" || p.State == "CA"
	}).ToTable(streams.Materialized("near"))
	auctions := m.auctions.Filter(func(_ int64, a Auction) bool { return a.Category == 10 })
	bySeller := streams.SelectKey(auctions, func(_ int64, a Auction) int64 { return a.Seller })
	streams.JoinTable(bySeller, near, func(a Auction, p Person) Offer {
		return Offer{a.ID, p.Name, p.City, p.State}
	}).To("q3")
}

// sale is the highest bid for an auction so far.
type sale struct {
	Auction
	Price int64
}

// sales returns the highest bid of each auction. Bids after the expiry are ignored.
func sales(m market) streams.Table[int64, sale] {
	auctions := m.auctions.ToTable(streams.Materialized("auctions"))
	bids := streams.JoinTable(m.bids, auctions, func(b Bid, a Auction) sale {
		if b.At > a.Expires {
			return sale{} // the filter below drops it
		}
		return sale{a, b.Price}
	})
	return bids.Filter(func(_ int64, s sale) bool { return s.Price > 0 }).GroupByKey().
		Reduce(func(best, next sale) sale {
			if next.Price > best.Price {
				return next
			}
			return best
		}, streams.Materialized("sales"))
}

// total is the accumulator of an average.
type total struct{ Sum, Count int64 }

// Average is an average price.
type Average struct{ Price float64 }

func (t total) average() Average { return Average{float64(t.Sum) / float64(t.Count)} }

// q4 computes the average sale price per category. A higher bid replaces the previous one in the
// average.
func q4(m market) {
	prices := streams.GroupTable(m.sales, func(_ int64, s sale) (int64, int64) { return s.Category, s.Price })
	totals := streams.AggregateTable(prices, func() total { return total{} },
		func(_, price int64, t total) total { return total{t.Sum + price, t.Count + 1} },
		func(_, price int64, t total) total { return total{t.Sum - price, t.Count - 1} },
		streams.Materialized("category-totals")).
		WithValueSerde(serde.JSON[total]())
	streams.MapTable(totals, total.average).ToStream().To("q4")
}

// Hot is an auction with its number of bids.
type Hot struct{ Auction, Bids int64 }

// q5 finds the auction with the most bids in 10-second windows that advance by 2 seconds.
func q5(m market) {
	counts := streams.CountWindows(m.bids.GroupByKey(), streams.Hopping(10*time.Second, 2*time.Second),
		streams.Materialized("bids-per-window"))
	byWindow := streams.Map(counts.ToStream(), func(auction streams.Windowed[int64], n int64) (int64, Hot) {
		return auction.Start.UnixMilli(), Hot{auction.Key, n}
	})
	byWindow.GroupByKey().Reduce(func(a, b Hot) Hot {
		if b.Bids > a.Bids || (b.Bids == a.Bids && b.Auction < a.Auction) {
			return b
		}
		return a
	}, streams.Materialized("hot")).ToStream().To("q5")
}

// q6 computes each seller's average price over the ten auctions that end last.
func q6(m market) {
	bySeller := streams.GroupBy(m.sales.ToStream(), func(_ int64, s sale) int64 { return s.Seller })
	last := streams.Aggregate(bySeller, func() []sale { return nil }, func(_ int64, s sale, last []sale) []sale {
		last = append(slices.DeleteFunc(last, func(other sale) bool { return other.ID == s.ID }), s)
		slices.SortFunc(last, func(a, b sale) int {
			return cmp.Or(cmp.Compare(b.Expires, a.Expires), cmp.Compare(a.ID, b.ID))
		})
		return last[:min(len(last), 10)]
	}, streams.Materialized("last-sales")).WithValueSerde(serde.JSON[[]sale]())
	streams.MapTable(last, func(last []sale) Average {
		var t total
		for _, s := range last {
			t = total{t.Sum + s.Price, t.Count + 1}
		}
		return t.average()
	}).ToStream().To("q6")
}

// q7 finds the highest bid in each 10-second window. It pre-aggregates per auction, so that little
// data is repartitioned.
func q7(m market) {
	higher := func(a, b Bid) Bid {
		if b.Price > a.Price || (b.Price == a.Price && b.At < a.At) {
			return b
		}
		return a
	}
	best := streams.ReduceWindows(m.bids.GroupByKey(), streams.Tumbling(10*time.Second), higher,
		streams.Materialized("highest-of-auction"))
	byWindow := streams.Map(best.ToStream(), func(auction streams.Windowed[int64], b Bid) (int64, Bid) {
		return auction.Start.UnixMilli(), b
	})
	byWindow.GroupByKey().Reduce(higher, streams.Materialized("highest")).ToStream().To("q7")
}

// Newcomer is a person who registered and opened an auction in the same 10-second window.
type Newcomer struct {
	Name    string
	Auction int64
}

// q8 finds newcomers. The two inputs can drift apart, so the join has an hour of grace. That adds
// no latency, because an inner join emits matches immediately.
func q8(m market) {
	bySeller := streams.SelectKey(m.auctions, func(_ int64, a Auction) int64 { return a.Seller })
	const windowMs = 10_000
	pairs := streams.Join(m.persons, bySeller, streams.Within(10*time.Second, streams.Grace(time.Hour)),
		func(p Person, a Auction) Newcomer {
			if p.At/windowMs != a.At/windowMs {
				return Newcomer{} // the filter below drops it
			}
			return Newcomer{p.Name, a.ID}
		}, streams.Materialized("newcomers"))
	pairs.Filter(func(_ int64, n Newcomer) bool { return n.Name != "" }).To("q8")
}

// q11 counts each bidder's bids in sessions with a 2-second inactivity gap.
func q11(m market) {
	byBidder := streams.GroupBy(m.bids, func(_ int64, b Bid) int64 { return b.Bidder })
	streams.CountSessions(byBidder, streams.Session(2*time.Second), streams.Materialized("sessions")).
		ToStream().WithKeySerde(serde.JSON[streams.Windowed[int64]]()).To("q11")
}

// q12 counts each bidder's bids in 10-second windows of processing time.
func q12(m market) {
	arrived := streams.ProcessValues(m.bids, func() streams.Processor[int64, Bid, int64, Bid] {
		return processingTime{}
	})
	byBidder := streams.GroupBy(arrived, func(_ int64, b Bid) int64 { return b.Bidder })
	streams.CountWindows(byBidder, streams.Tumbling(10*time.Second, streams.Grace(time.Minute)),
		streams.Materialized("arrivals")).
		ToStream().WithKeySerde(serde.JSON[streams.Windowed[int64]]()).To("q12")
}

// processingTime replaces each record's timestamp with the wall-clock time.
type processingTime struct{}

func (processingTime) Process(c *streams.ProcessorContext[int64, Bid], r streams.Record[int64, Bid]) error {
	r.SetTime(c.Now())
	c.Forward(r)
	return nil
}
