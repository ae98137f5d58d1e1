package main

import (
	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// product is a row of the shop's catalogue, which the topic products has by the path of its page.
type product struct {
	Name  string  `json:"name"`
	Price float64 `json:"price"`
}

// interest is somebody who has looked at a product.
type interest struct {
	Host string `json:"host"`
	product
}

// products tells which products are looked at, with their names and prices as they are at that time.
func products(b *streams.Builder) {
	catalogue := streams.TableSource(b, "products", serde.String, serde.JSON[product](), streams.Materialized("products"))
	byPage := streams.SelectKey(accessLog(b), func(_ string, l pageviews.Line) string { return l.Path })
	streams.JoinTable(byPage, catalogue, func(l pageviews.Line, p product) interest { return interest{l.Host, p} }).To("interests")
}
