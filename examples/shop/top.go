package main

import (
	"time"

	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
)

// ranked is a page with its views.
type ranked struct {
	Page  string `json:"page"`
	Views int64  `json:"views"`
}

// top maintains the ten most viewed pages of each hour.
func top(b *streams.Builder) {
	byPage := streams.GroupBy(accessLog(b), func(_ string, l pageviews.Line) string { return l.Path })
	perHour := streams.CountWindows(byPage, streams.Tumbling(time.Hour, streams.Grace(time.Minute)),
		streams.Materialized("views-per-hour"))
	// All pages are in one group, so there is one ranking per hour.
	topTen := streams.TopNWindows(perHour, 10, func(_ string, views int64) (string, int64) { return "all", views },
		streams.Materialized("top"))
	format := func(hour streams.Windowed[string], pages []streams.KeyValue[string, int64]) (string, []ranked) {
		var list []ranked
		for _, page := range pages {
			list = append(list, ranked{page.Key, page.Value})
		}
		return hour.Start.Format(time.RFC3339), list
	}
	streams.Map(topTen.ToStream(), format).To("top-pages")
}
