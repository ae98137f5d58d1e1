package main

import (
	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// product is a catalogue entry. The products topic is keyed by the path of the product's page.
type product struct {
	Name  string  `json:"name"`
	Price float64 `json:"price"`
}

// interest is a view of a product page.
type interest struct {
	Host string `json:"host"`
	product
}

// products joins page views with the product's name and price at the time of the view.
func products(b *streams.Builder) {
	catalogue := streams.TableSource(b, "products", serde.String, serde.JSON[product](),
		streams.Materialized("products"), streams.LoadByTime())
	byPage := streams.SelectKey(accessLog(b), func(_ string, l pageviews.Line) string { return l.Path })
	streams.JoinTable(byPage, catalogue,
		func(l pageviews.Line, p product) interest { return interest{l.Host, p} }).To("interests")
}
