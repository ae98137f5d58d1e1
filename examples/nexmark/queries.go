package nexmark

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// Topics of a market: persons and auctions by their ids, bids by those of auctions. Query n writes the topic qn.
const (
	Persons  = "persons"
	Auctions = "auctions"
	Bids     = "bids"
)

// Queries are the numbers of those that there are.
var Queries = []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 11, 12}

// market is what the queries read.
type market struct {
	persons  streams.Stream[int64, Person]
	auctions streams.Stream[int64, Auction]
	bids     streams.Stream[int64, Bid]
	sales    streams.Table[int64, sale]
}

// Build has all queries in one topology, which reads each topic once.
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

// q0 passes on all bids.
func q0(m market) { m.bids.To("q0") }

// q1 has their prices in another currency.
func q1(m market) {
	streams.MapValues(m.bids, func(b Bid) Bid {
		b.Price = b.Price * 908 / 1000
		return b
	}).To("q1")
}

// q2 has the prices for some auctions.
func q2(m market) {
	some := m.bids.Filter(func(auction int64, _ Bid) bool { return auction%123 == 0 })
	streams.MapValues(some, func(b Bid) int64 { return b.Price }).To("q2")
}

// Offer is who sells something, and where.
type Offer struct {
	Auction           int64
	Name, City, State string
}

// q3 tells who sells things of category 10 in three states.
func q3(m market) {
	near := m.persons.Filter(func(_ int64, p Person) bool { return p.State == "OR" || p.State == "ID" || p.State == "CA" }).ToTable(streams.Materialized("near"))
	auctions := m.auctions.Filter(func(_ int64, a Auction) bool { return a.Category == 10 })
	bySeller := streams.SelectKey(auctions, func(_ int64, a Auction) int64 { return a.Seller })
	streams.JoinTable(bySeller, near, func(a Auction, p Person) Offer { return Offer{a.ID, p.Name, p.City, p.State} }).To("q3")
}

// sale is the highest bid for an auction so far.
type sale struct {
	Auction
	Price int64
}

// sales are those of all auctions. A bid that comes when an auction has expired is none.
func sales(m market) streams.Table[int64, sale] {
	auctions := m.auctions.ToTable(streams.Materialized("auctions"))
	bids := streams.JoinTable(m.bids, auctions, func(b Bid, a Auction) sale {
		if b.At > a.Expires {
			return sale{}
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

// total is what an average is made of.
type total struct{ Sum, Count int64 }

// Average is one of prices.
type Average struct{ Price float64 }

func (t total) average() Average { return Average{float64(t.Sum) / float64(t.Count)} }

// q4 is the average price in each category. When a sale gets a higher bid, the lower one no longer counts.
func q4(m market) {
	prices := streams.GroupTable(m.sales, func(_ int64, s sale) (int64, int64) { return s.Category, s.Price })
	totals := streams.AggregateTable(prices, serde.JSON[total](), func() total { return total{} },
		func(_, price int64, t total) total { return total{t.Sum + price, t.Count + 1} },
		func(_, price int64, t total) total { return total{t.Sum - price, t.Count - 1} }, streams.Materialized("category-totals"))
	streams.MapTable(totals, total.average).ToStream().To("q4")
}

// Hot is an auction with its number of bids.
type Hot struct{ Auction, Bids int64 }

// q5 is the auction with the most bids in ten seconds, every two seconds.
func q5(m market) {
	counts := streams.CountWindows(m.bids.GroupByKey(), streams.Hopping(10*time.Second, 2*time.Second), streams.Materialized("bids-per-window"))
	byWindow := streams.Map(counts.ToStream(), func(auction streams.Windowed[int64], n int64) (int64, Hot) {
		return int64(auction.Start), Hot{auction.Key, n}
	})
	byWindow.GroupByKey().Reduce(func(a, b Hot) Hot {
		if b.Bids > a.Bids || b.Bids == a.Bids && b.Auction < a.Auction {
			return b
		}
		return a
	}, streams.Materialized("hot")).ToStream().To("q5")
}

// q6 is the average price of the last ten things that somebody has sold, by the end of the auctions.
func q6(m market) {
	bySeller := streams.GroupBy(m.sales.ToStream(), func(_ int64, s sale) int64 { return s.Seller })
	last := streams.Aggregate(bySeller, serde.JSON[[]sale](), func() []sale { return nil }, func(_ int64, s sale, last []sale) []sale {
		last = append(slices.DeleteFunc(last, func(other sale) bool { return other.ID == s.ID }), s)
		slices.SortFunc(last, func(a, b sale) int { return cmp.Or(cmp.Compare(b.Expires, a.Expires), cmp.Compare(a.ID, b.ID)) })
		return last[:min(len(last), 10)]
	}, streams.Materialized("last-sales"))
	streams.MapTable(last, func(last []sale) Average {
		var t total
		for _, s := range last {
			t = total{t.Sum + s.Price, t.Count + 1}
		}
		return t.average()
	}).ToStream().To("q6")
}

// q7 is the highest bid in each ten seconds. Most of the work is done for each auction, where the bids are.
func q7(m market) {
	higher := func(a, b Bid) Bid {
		if b.Price > a.Price || b.Price == a.Price && b.At < a.At {
			return b
		}
		return a
	}
	best := streams.ReduceWindows(m.bids.GroupByKey(), streams.Tumbling(10*time.Second), higher, streams.Materialized("highest-of-auction"))
	byWindow := streams.Map(best.ToStream(), func(auction streams.Windowed[int64], b Bid) (int64, Bid) { return int64(auction.Start), b })
	byWindow.GroupByKey().Reduce(higher, streams.Materialized("highest")).ToStream().To("q7")
}

// Newcomer has sold something in the same ten seconds as they have registered.
type Newcomer struct {
	Name    string
	Auction int64
}

// q8 tells of newcomers. The two topics are not read in step; an hour of grace costs no time here, since a pair is sent on when it is there.
func q8(m market) {
	bySeller := streams.SelectKey(m.auctions, func(_ int64, a Auction) int64 { return a.Seller })
	const window = 10_000
	pairs := streams.Join(m.persons, bySeller, streams.Within(10*time.Second, streams.Grace(time.Hour)), func(p Person, a Auction) Newcomer {
		if p.At/window != a.At/window {
			return Newcomer{}
		}
		return Newcomer{p.Name, a.ID}
	}, streams.Materialized("newcomers"))
	pairs.Filter(func(_ int64, n Newcomer) bool { return n.Name != "" }).To("q8")
}

// q11 is how many bids somebody makes without a break of two seconds.
func q11(m market) {
	byBidder := streams.GroupBy(m.bids, func(_ int64, b Bid) int64 { return b.Bidder })
	streams.CountSessions(byBidder, streams.Session(2*time.Second), streams.Materialized("sessions")).
		ToStream().WithSerdes(serde.JSON[streams.Windowed[int64]](), serde.Int64).To("q11")
}

// q12 is how many bids of somebody arrive in each ten seconds of the clock, whatever their own times are.
func q12(m market) {
	arrived := streams.ProcessValues(m.bids, func() streams.Processor[int64, Bid, int64, Bid] { return processingTime{} })
	byBidder := streams.GroupBy(arrived, func(_ int64, b Bid) int64 { return b.Bidder })
	streams.CountWindows(byBidder, streams.Tumbling(10*time.Second, streams.Grace(time.Minute)), streams.Materialized("arrivals")).
		ToStream().WithSerdes(serde.JSON[streams.Windowed[int64]](), serde.Int64).To("q12")
}

// processingTime gives bids the time at which they are processed.
type processingTime struct{}

func (processingTime) Process(c *streams.ProcessorContext[int64, Bid], r streams.Record[int64, Bid]) error {
	r.SetTime(c.Now())
	c.Forward(r)
	return nil
}
