package main

import (
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// order is what a customer buys; its number is the key. A till that does not know whether an order has arrived sends it again.
type order struct {
	Customer string  `json:"customer"`
	Total    float64 `json:"total"`
}

const retryWindow = time.Hour // for so long a till tries

var seen = streams.NewWindowStore("seen", serde.String, serde.Bool, retryWindow, retryWindow)

// orders lets each order through once.
func orders(b *streams.Builder) {
	all := streams.Source(b, "orders", serde.String, serde.JSON[order]())
	streams.ProcessValues(all, func() streams.Processor[string, order, string, order] { return &deduplicator{} }, streams.WithStores(seen)).To("orders-once")
}

// deduplicator remembers the number of each order at its time, and the store forgets it after an hour.
type deduplicator struct {
	seen *streams.WindowHandle[string, bool]
}

func (o *deduplicator) Init(c *streams.ProcessorContext[string, order]) error {
	o.seen = seen.Open(c)
	return nil
}

func (o *deduplicator) Process(c *streams.ProcessorContext[string, order], r streams.Record[string, order]) error {
	for _, err := range o.seen.Fetch(r.Key, r.Time().Add(-retryWindow), r.Time().Add(retryWindow)) {
		return err // nil where there is one: this is the same order
	}
	c.Forward(r)
	return o.seen.Put(r.Key, r.Time(), true)
}
