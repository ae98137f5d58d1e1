package main

import (
	"time"

	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/streams"
)

// pageViews is how often a page was looked at in a minute.
type pageViews struct {
	Minute time.Time `json:"minute"`
	Views  int64     `json:"views"`
}

// views counts the views of each page in each minute, and tells each number once, when the minute is over. Lines of several servers do not
// come in order: a minute waits ten seconds for what is late.
func views(b *streams.Builder) {
	byPage := streams.GroupBy(accessLog(b), func(_ string, l pageviews.Line) string { return l.Path })
	perMinute := streams.CountWindows(byPage, streams.Tumbling(time.Minute, streams.Grace(10*time.Second)),
		streams.Materialized("views"), streams.EmitFinal())
	streams.Map(perMinute.ToStream(), func(page streams.Windowed[string], n int64) (string, pageViews) {
		minute, _ := page.Times()
		return page.Key, pageViews{minute.UTC(), n}
	}).To("views-per-minute")
}
