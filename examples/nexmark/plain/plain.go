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
	"strings"

	"github.com/moldau/moldau/examples/nexmark"
)

// Results returns each query's expected output as sorted "key value" lines. For query 12 it assumes
// that bids are processed at their event time.
func Results(m nexmark.Market) map[int][]string {
	a := results{Market: m, lines: make(map[int][]string), best: make(map[int64]nexmark.Bid)}
	for _, b := range m.Bids {
		if best, ok := a.best[b.Auction]; b.At <= m.Auctions[b.Auction].Expires && (!ok || b.Price > best.Price) {
			a.best[b.Auction] = b
		}
	}
	a.perEvent()
	a.averages()
	a.windows()
	a.bidders()
	for _, lines := range a.lines {
		slices.Sort(lines)
	}
	return a.lines
}

type results struct {
	nexmark.Market
	lines map[int][]string
	best  map[int64]nexmark.Bid // of each auction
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
		if b.Auction%123 == 0 {
			r.add(2, b.Auction, b.Price)
		}
		b.Price = b.Price * 908 / 1000
		r.add(1, b.Auction, b)
	}
	for _, sold := range r.Auctions {
		seller := r.Persons[sold.Seller]
		if sold.Category == 10 && slices.Contains([]string{"OR", "ID", "CA"}, seller.State) {
			r.add(3, seller.ID, nexmark.Offer{
				Auction: sold.ID,
				Name:    seller.Name,
				City:    seller.City,
				State:   seller.State,
			})
		}
		if sold.At/10_000 == seller.At/10_000 {
			r.add(8, seller.ID, nexmark.Newcomer{Name: seller.Name, Auction: sold.ID})
		}
	}
}

func (r *results) averages() {
	byCategory := make(map[int64][]int64)
	bySeller := make(map[int64][]int64)
	sold := slices.SortedFunc(maps.Keys(r.best), func(i, j int64) int {
		return cmp.Or(cmp.Compare(r.Auctions[j].Expires, r.Auctions[i].Expires), cmp.Compare(i, j))
	})
	for _, id := range sold {
		price, auction := r.best[id].Price, r.Auctions[id]
		byCategory[auction.Category] = append(byCategory[auction.Category], price)
		if last := bySeller[auction.Seller]; len(last) < 10 {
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

func (r *results) windows() {
	highest := make(map[int64]nexmark.Bid)
	counts := make(map[int64]map[int64]int64) // by the start of the window and the auction
	for _, b := range r.Bids {
		start := b.At / 10_000 * 10_000
		if b.Price > highest[start].Price {
			highest[start] = b
		}
		for start := b.At / 2_000 * 2_000; start > b.At-10_000; start -= 2_000 {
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

// span is a time interval of one bidder.
type span struct{ Key, Start, End int64 }

func (r *results) bidders() {
	visits, open := make(map[int64][]span), make(map[span]int64)
	perWindow := make(map[span]int64)
	for _, b := range r.Bids {
		start := b.At / 10_000 * 10_000
		perWindow[span{b.Bidder, start, start + 10_000}]++
		all := visits[b.Bidder]
		n := int64(1)
		if len(all) > 0 && b.At-all[len(all)-1].End <= 2_000 {
			last := all[len(all)-1]
			n += open[last]
			delete(open, last)
			all[len(all)-1].End = b.At
		} else {
			all = append(all, span{b.Bidder, b.At, b.At})
		}
		open[all[len(all)-1]] = n
		visits[b.Bidder] = all
	}
	for visit, n := range open {
		r.add(11, visit, n)
	}
	for window, n := range perWindow {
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
			first := func(of []string) string { return strings.Join(of[min(i, len(of)):min(i+1, len(of))], "") }
			return fmt.Sprintf("query %d: got %d lines, want %d; the first difference is\n%s\nwant\n%s",
				query, len(got), len(want), first(got), first(want))
		}
	}
	return ""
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
	if !slices.Contains([]int{0, 1, 2, 3, 8}, query) {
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
