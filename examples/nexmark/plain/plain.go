// Package plain computes reference results for the queries of package nexmark with simple loops. It
// shares only the event and result types with the topologies.
package plain

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau/examples/nexmark"
)

// The parameters of the queries. Times are in milliseconds.
const (
	eurosPer1000Dollars = 908    // query 1 converts prices at this rate
	auctionSampling     = 123    // query 2 selects the auctions whose ID is a multiple of it
	wantedCategory      = 10     // query 3 selects the auctions of this category
	salesPerSeller      = 10     // query 6 averages this many of a seller's latest sales
	windowSize          = 10_000 // of queries 5, 7, 8 and 12
	windowAdvance       = 2_000  // between the starts of the hopping windows of query 5
	sessionGap          = 2_000  // the longest pause within a visit, which is a session of query 11
)

// Results returns each query's expected output as sorted "key value" lines. For query 12 it assumes
// that bids are processed at their event time.
func Results(m nexmark.Market) map[int][]string {
	r := results{Market: m, lines: make(map[int][]string), best: make(map[int64]nexmark.Bid)}
	for _, b := range m.Bids {
		best, hasBid := r.best[b.Auction]
		isInTime := b.At <= m.Auctions[b.Auction].Expires
		if isInTime && (!hasBid || b.Price > best.Price) {
			r.best[b.Auction] = b
		}
	}
	r.perEvent()
	r.averages()
	r.windows()
	r.bidders()
	for _, lines := range r.lines {
		slices.Sort(lines)
	}
	return r.lines
}

type results struct {
	nexmark.Market
	lines map[int][]string      // by query number
	best  map[int64]nexmark.Bid // the winning bid, by auction ID
}

func (r *results) add(query int, key, value any) {
	k, err := json.Marshal(key)
	if err != nil {
		panic(err) // all result types can be marshaled
	}
	v, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	r.lines[query] = append(r.lines[query], fmt.Sprintf("%s %s", k, v))
}

// perEvent computes the stateless queries and the joins.
func (r *results) perEvent() {
	for _, b := range r.Bids {
		r.add(0, b.Auction, b)
		if b.Auction%auctionSampling == 0 {
			r.add(2, b.Auction, b.Price)
		}
		b.Price = b.Price * eurosPer1000Dollars / 1000
		r.add(1, b.Auction, b)
	}
	for _, auction := range r.Auctions {
		seller := r.Persons[auction.Seller]
		if auction.Category == wantedCategory && slices.Contains([]string{"OR", "ID", "CA"}, seller.State) {
			r.add(3, seller.ID, nexmark.Offer{
				Auction: auction.ID,
				Name:    seller.Name,
				City:    seller.City,
				State:   seller.State,
			})
		}
		if auction.At/windowSize == seller.At/windowSize {
			r.add(8, seller.ID, nexmark.Newcomer{Name: seller.Name, Auction: auction.ID})
		}
	}
}

// averages computes the average winning bid per category (query 4) and per seller (query 6).
func (r *results) averages() {
	byCategory := make(map[int64][]int64)
	bySeller := make(map[int64][]int64)
	latestFirst := slices.SortedFunc(maps.Keys(r.best), func(i, j int64) int {
		return cmp.Or(cmp.Compare(r.Auctions[j].Expires, r.Auctions[i].Expires), cmp.Compare(i, j))
	})
	for _, id := range latestFirst {
		price, auction := r.best[id].Price, r.Auctions[id]
		byCategory[auction.Category] = append(byCategory[auction.Category], price)
		if last := bySeller[auction.Seller]; len(last) < salesPerSeller {
			bySeller[auction.Seller] = append(last, price)
		}
	}
	for query, prices := range map[int]map[int64][]int64{4: byCategory, 6: bySeller} {
		for key, all := range prices {
			sum := int64(0)
			for _, p := range all {
				sum += p
			}
			r.add(query, key, nexmark.Average{Price: float64(sum) / float64(len(all))})
		}
	}
}

// windows finds the highest bid of each tumbling window (query 7), and the auction with the most
// bids in each hopping window (query 5).
func (r *results) windows() {
	highest := make(map[int64]nexmark.Bid)    // by the start of the window
	counts := make(map[int64]map[int64]int64) // by the start of the window and the auction
	for _, b := range r.Bids {
		start := b.At / windowSize * windowSize
		if b.Price > highest[start].Price {
			highest[start] = b
		}
		for start := b.At / windowAdvance * windowAdvance; start > b.At-windowSize; start -= windowAdvance {
			if counts[start] == nil {
				counts[start] = make(map[int64]int64)
			}
			counts[start][b.Auction]++
		}
	}
	for start, b := range highest {
		r.add(7, start, b)
	}
	for start, auctions := range counts {
		var hot nexmark.Hot
		for id, n := range auctions {
			if n > hot.Bids || (n == hot.Bids && id < hot.Auction) {
				hot = nexmark.Hot{Auction: id, Bids: n}
			}
		}
		r.add(5, start, hot)
	}
}

// span is a time interval of one bidder, whose ID is Key.
type span struct{ Key, Start, End int64 }

// bidders counts each bidder's bids per visit (query 11) and per tumbling window (query 12).
func (r *results) bidders() {
	visits := make(map[int64][]span) // by bidder, in time order
	bidsPerVisit := make(map[span]int64)
	bidsPerWindow := make(map[span]int64)
	for _, b := range r.Bids {
		start := b.At / windowSize * windowSize
		bidsPerWindow[span{b.Bidder, start, start + windowSize}]++
		all := visits[b.Bidder]
		n := int64(1)
		if len(all) > 0 && b.At-all[len(all)-1].End <= sessionGap {
			last := all[len(all)-1]
			n += bidsPerVisit[last]
			delete(bidsPerVisit, last)
			all[len(all)-1].End = b.At
		} else {
			all = append(all, span{b.Bidder, b.At, b.At})
		}
		bidsPerVisit[all[len(all)-1]] = n
		visits[b.Bidder] = all
	}
	for visit, n := range bidsPerVisit {
		r.add(11, visit, n)
	}
	for window, n := range bidsPerWindow {
		r.add(12, window, n)
	}
}

// Record is an output record of a query. A nil Value is a tombstone.
type Record struct{ Key, Value []byte }

// Difference describes the first mismatch between a query's output and want, or returns "" if there
// is none.
func Difference(query int, records []Record, want []string) string {
	got := lines(query, records)
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return fmt.Sprintf("query %d: got %d lines, want %d; the first difference is\n%s\nwant\n%s",
				query, len(got), len(want), lineOrEmpty(got, i), lineOrEmpty(want, i))
		}
	}
	return ""
}

func lineOrEmpty(lines []string, i int) string {
	if i >= len(lines) {
		return ""
	}
	return lines[i]
}

// lines formats a query's output as sorted lines. For a query that produces a table, it keeps only
// the last record of each key.
func lines(query int, records []Record) (lines []string) {
	table := make(map[string]string)
	for _, r := range records {
		key, line := text(r.Key), text(r.Key)+" "+text(r.Value)
		lines = append(lines, line)
		table[key] = line
		if r.Value == nil {
			delete(table, key)
		}
	}
	producesStream := slices.Contains([]int{0, 1, 2, 3, 8}, query)
	if !producesStream {
		lines = slices.Collect(maps.Values(table))
	}
	slices.Sort(lines)
	return lines
}

// text formats an 8-byte integer in decimal and returns JSON unchanged.
func text(b []byte) string {
	if len(b) == 8 && b[0] != '{' {
		return fmt.Sprint(int64(binary.BigEndian.Uint64(b)))
	}
	return string(b)
}
