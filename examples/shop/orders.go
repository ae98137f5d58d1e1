package main

import (
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// order is a purchase. The record key is the order number. A checkout resends an order that was not
// acknowledged.
type order struct {
	Customer string  `json:"customer"`
	Total    float64 `json:"total"`
}

const retryWindow = time.Hour // how long a checkout keeps resending

// seen holds the recent order numbers. Its retention and its window size are both retryWindow.
var seen = streams.NewWindowStore("seen", serde.String, serde.Bool, retryWindow, retryWindow)

// orders removes duplicate orders.
func orders(b *streams.Builder) {
	all := streams.Source(b, "orders", serde.String, serde.JSON[order]())
	streams.ProcessValues(all, func() streams.Processor[string, order, string, order] { return &deduplicator{} },
		streams.WithStores(seen)).To("orders-once")
}

// deduplicator records each order number in a window store, which expires it after an hour.
type deduplicator struct {
	seen *streams.WindowHandle[string, bool]
}

func (d *deduplicator) Init(c *streams.ProcessorContext[string, order]) error {
	d.seen = seen.Open(c)
	return nil
}

func (d *deduplicator) Process(c *streams.ProcessorContext[string, order], r streams.Record[string, order]) error {
	for _, err := range d.seen.Fetch(r.Key, r.Time().Add(-retryWindow), r.Time().Add(retryWindow)) {
		return err // a nil error means that the order is a duplicate, so drop it
	}
	c.Forward(r)
	return d.seen.Put(r.Key, r.Time(), true)
}
