// Package nexmark implements queries of the Nexmark benchmark as topologies, and generates their
// input from a seed. Package plain has reference implementations.
package nexmark

import "math/rand/v2"

// Person is a registration event. All times are Unix milliseconds.
type Person struct {
	ID    int64  `json:"id"`
	Name  string `json:"name"`
	City  string `json:"city"`
	State string `json:"state"`
	At    int64  `json:"at"`
}

// Auction offers an item, which goes to the highest bid placed before Expires.
type Auction struct {
	ID       int64 `json:"id"`
	Seller   int64 `json:"seller"`
	Category int64 `json:"category"`
	Expires  int64 `json:"expires"`
	At       int64 `json:"at"`
}

// Bid is an offer in an auction.
type Bid struct {
	Auction int64 `json:"auction"`
	Bidder  int64 `json:"bidder"`
	Price   int64 `json:"price"` // in cents
	At      int64 `json:"at"`
}

// Market holds the generated events, each kind in time order. All timestamps are distinct.
type Market struct {
	Persons  []Person
	Auctions []Auction
	Bids     []Bid
}

const (
	epoch = 1_767_225_600_000 // 2026-01-01 UTC
	gap   = 10                // milliseconds between events

	recentSellers  = 20  // a seller is one of this many latest persons
	recentBidders  = 200 // a bidder is one of this many latest persons
	recentAuctions = 60  // a bid is for one of this many latest auctions

	firstCategory = 10
	categories    = 5

	auctionMinMs    = 2_000  // the shortest duration of an auction
	auctionSpreadMs = 20_000 // bounds the random time that is added to it
)

var (
	names  = [...]string{"Ann", "Bob", "Eve", "Ida", "Jan", "Kim", "Lea", "Max", "Ole", "Pia", "Tom", "Uwe"}
	places = [...][2]string{
		{"Portland", "OR"},
		{"Boise", "ID"},
		{"Los Angeles", "CA"},
		{"Seattle", "WA"},
		{"Phoenix", "AZ"},
		{"Cheyenne", "WY"},
	}
)

// Generate deterministically creates the given number of events. Of every 50, one is a person,
// three are auctions and the rest are bids.
func Generate(seed uint64, events int) Market {
	var m Market
	r := rand.New(rand.NewPCG(seed, 0))
	drawPerson := func(latest int) int64 { return int64(len(m.Persons) - 1 - r.IntN(min(latest, len(m.Persons)))) }
	for i := range events {
		at := epoch + int64(i)*gap
		switch n := i % 50; {
		case n == 0:
			place := places[r.IntN(len(places))]
			m.Persons = append(m.Persons, Person{
				ID:    int64(len(m.Persons)),
				Name:  names[r.IntN(len(names))],
				City:  place[0],
				State: place[1],
				At:    at,
			})
		case n < 4:
			m.Auctions = append(m.Auctions, Auction{
				ID:       int64(len(m.Auctions)),
				Seller:   drawPerson(recentSellers),
				Category: firstCategory + r.Int64N(categories),
				Expires:  at + auctionMinMs + r.Int64N(auctionSpreadMs),
				At:       at,
			})
		default:
			recent := 1 + r.IntN(min(recentAuctions, len(m.Auctions))) // recent auctions get more bids
			m.Bids = append(m.Bids, Bid{
				Auction: int64(len(m.Auctions) - 1 - r.IntN(recent)),
				Bidder:  drawPerson(recentBidders),
				Price:   100 + r.Int64N(1_000)*r.Int64N(1_000), // at least a dollar; high prices are rare
				At:      at,
			})
		}
	}
	return m
}
