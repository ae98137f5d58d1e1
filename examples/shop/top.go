package main

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// ranked is a page with its views.
type ranked struct {
	Page  string `json:"page"`
	Views int64  `json:"views"`
}

// top has the ten pages of each hour that are looked at most, and follows while they are.
func top(b *streams.Builder) {
	byPage := streams.GroupBy(accessLog(b), func(_ string, l pageviews.Line) string { return l.Path })
	perHour := streams.CountWindows(byPage, streams.Tumbling(time.Hour, streams.Grace(time.Minute)), streams.Materialized("views-per-hour"))
	byHour := streams.GroupTable(perHour, func(page streams.Windowed[string], n int64) (string, ranked) {
		hour, _ := page.Times()
		return hour.UTC().Format(time.RFC3339), ranked{page.Key, n}
	})
	streams.AggregateTable(byHour, serde.JSON[[]ranked](), func() []ranked { return nil }, addRanked, removeRanked, streams.Materialized("top")).
		ToStream().To("top-pages")
}

// addRanked puts a page in its place. One that falls out is back as soon as it has more views: they never become fewer.
func addRanked(_ string, r ranked, list []ranked) []ranked {
	list = append(list, r)
	slices.SortFunc(list, func(a, b ranked) int { return cmp.Or(cmp.Compare(b.Views, a.Views), cmp.Compare(a.Page, b.Page)) })
	return list[:min(len(list), 10)]
}

// removeRanked takes a page out, before it comes again with more views.
func removeRanked(_ string, r ranked, list []ranked) []ranked {
	return slices.DeleteFunc(list, func(other ranked) bool { return other.Page == r.Page })
}
