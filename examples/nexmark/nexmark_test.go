package nexmark_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/examples/nexmark"
	"github.com/moldau/moldau/examples/nexmark/plain"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// TestQueries compares all queries with the reference results. The input arrives in parts, with
// crashes and restarts in between.
func TestQueries(t *testing.T) {
	t.Parallel()
	topology, err := nexmark.Build()
	if err != nil {
		t.Fatal(err)
	}
	m := nexmark.Generate(1, 10_000)
	d := streamtest.New(t, topology, streamtest.Partitions(3), streamtest.StartAt(time.UnixMilli(m.Persons[0].At)))
	persons := streamtest.Input(d, nexmark.Persons, serde.Int64, serde.JSON[nexmark.Person]())
	auctions := streamtest.Input(d, nexmark.Auctions, serde.Int64, serde.JSON[nexmark.Auction]())
	bids := streamtest.Input(d, nexmark.Bids, serde.Int64, serde.JSON[nexmark.Bid]())
	for rest, part := m, 0; len(rest.Bids) > 0; part++ {
		until := d.Now().Add(10 * time.Second).UnixMilli()
		for ; len(rest.Persons) > 0 && rest.Persons[0].At < until; rest.Persons = rest.Persons[1:] {
			persons.SendAt(time.UnixMilli(rest.Persons[0].At), rest.Persons[0].ID, rest.Persons[0])
		}
		for ; len(rest.Auctions) > 0 && rest.Auctions[0].At < until; rest.Auctions = rest.Auctions[1:] {
			auctions.SendAt(time.UnixMilli(rest.Auctions[0].At), rest.Auctions[0].ID, rest.Auctions[0])
		}
		for ; len(rest.Bids) > 0 && rest.Bids[0].At < until; rest.Bids = rest.Bids[1:] {
			bids.SendAt(time.UnixMilli(rest.Bids[0].At), rest.Bids[0].Auction, rest.Bids[0])
		}
		switch part % 4 {
		case 1:
			d.Crash()
		case 3:
			d.Restart()
		}
		d.Advance(10 * time.Second)
	}
	want := plain.Results(m)
	for _, query := range nexmark.Queries {
		var got []plain.Record
		for _, r := range streamtest.Output(d, fmt.Sprint("q", query), serde.Bytes, serde.Bytes).All() {
			got = append(got, plain.Record{Key: r.Key, Value: r.Value})
		}
		if diff := plain.Difference(query, got, want[query]); diff != "" || len(got) == 0 {
			t.Error(diff)
		}
	}
}
