package main

import (
	"time"
	_ "time/tzdata" // all instances must have the same rules for the time zone

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// flight is a record of the topic flights. Its key is the ID.
type flight struct {
	ID          string    `json:"id"`
	Carrier     string    `json:"carrier"`
	Plane       string    `json:"plane"` // the tail number
	Origin      string    `json:"origin"`
	Destination string    `json:"destination"`
	Departure   time.Time `json:"departure"` // actual, not scheduled
	Delay       int       `json:"delay"`     // in minutes; negative for an early departure
	Miles       int       `json:"miles"`
}

// report is a record of the topic weather. Its key is the airport.
type report struct {
	Time          time.Time `json:"time"`
	Visibility    float64   `json:"visibility"`    // in miles
	Precipitation float64   `json:"precipitation"` // in inches
}

// airport is a record of the topic airports. Its key is the airport's code.
type airport struct {
	Name     string `json:"name"`
	TimeZone string `json:"time_zone"`
}

// topology returns the application's topology. No window has a grace period: each input partition
// is sorted by time, and the library keeps that order across repartition topics. Input that is up
// to disorder out of order is sorted first.
func topology(disorder time.Duration) (*streams.Topology, error) {
	newYork, err := time.LoadLocation("America/New_York")
	if err != nil {
		return nil, err
	}
	b := streams.NewBuilder().UseJSON()
	if disorder != 0 {
		b.SortInputs(disorder)
	}
	flights := streams.Source(b, "flights", serde.String, serde.JSON[flight]()).
		WithTimestampExtractor(func(_ string, f flight) time.Time { return f.Departure })
	weather := streams.Source(b, "weather", serde.String, serde.JSON[report]()).
		WithTimestampExtractor(func(_ string, r report) time.Time { return r.Time })
	airports := streams.TableSource(b, "airports", serde.String, serde.JSON[airport]())

	byOrigin := streams.SelectKey(flights, func(_ string, f flight) string { return f.Origin }).
		Repartition(streams.Named("by-origin"))
	byPlane := streams.GroupBy(flights, func(_ string, f flight) string { return f.Plane }, streams.Named("by-plane"))

	dailyDelays(departures(byOrigin, weather), newYork)
	rain(byOrigin, weather)
	rotations(byPlane)
	planesPerTimeZone(planeLocations(byPlane, airports))
	return b.Build()
}

// departure is a flight with a weather report from its origin.
type departure struct {
	Flight  string     `json:"flight"`
	Carrier string     `json:"carrier"`
	Delay   int        `json:"delay"`
	Report  *time.Time `json:"report"` // nil if there is no report
	Fog     bool       `json:"fog"`    // the visibility was below one mile
}

func newDeparture(f flight, weather streams.Opt[report]) departure {
	d := departure{Flight: f.ID, Carrier: f.Carrier, Delay: f.Delay}
	if r, ok := weather.Get(); ok {
		d.Report, d.Fog = &r.Time, r.Visibility < 1
	}
	return d
}

// departures joins each flight with the latest weather report as of its departure. The flights pass
// through a repartition topic and the reports do not, but no flight sees a later report.
func departures(
	byOrigin streams.Stream[string, flight], weather streams.Stream[string, report],
) streams.Stream[string, departure] {
	latest := weather.ToTable(streams.Materialized("latest-weather"), streams.LoadByTime())
	joined := streams.LeftJoinTable(byOrigin, latest, newDeparture)
	joined.To("departures")
	return joined
}

// rain pairs each flight with every report of precipitation within an hour of its departure. A
// flight without such a report appears once.
func rain(byOrigin streams.Stream[string, flight], weather streams.Stream[string, report]) {
	wet := weather.Filter(func(_ string, r report) bool { return r.Precipitation > 0 })
	anHour := streams.Within(time.Hour, streams.Grace(0)) // the input is sorted by time
	streams.LeftJoin(byOrigin, wet, anHour, newDeparture, streams.Named("rain")).To("rain")
}

// delays sums up the departures of one carrier on one day.
type delays struct {
	Day     string `json:"day"`
	Flights int    `json:"flights"`
	Minutes int    `json:"minutes"`
	InFog   int    `json:"in_fog"`
}

// dailyDelays aggregates the result of a join behind a second repartition topic. Its windows are
// local calendar days, which last 23 or 25 hours when daylight saving time starts or ends.
func dailyDelays(departures streams.Stream[string, departure], zone *time.Location) {
	byCarrier := streams.GroupBy(departures, func(_ string, d departure) string { return d.Carrier })
	days := streams.AggregateWindows(byCarrier, streams.Tumbling(24*time.Hour, streams.Grace(0), streams.InZone(zone)),
		func() delays { return delays{} },
		func(_ string, d departure, sum delays) delays {
			sum.Flights++
			sum.Minutes += d.Delay
			if d.Fog {
				sum.InFog++
			}
			return sum
		}, streams.Materialized("daily-delays"), streams.EmitFinal()).WithValueSerde(serde.JSON[delays]())
	streams.Map(days.ToStream(), func(carrier streams.Windowed[string], sum delays) (string, delays) {
		sum.Day = carrier.Start.In(zone).Format(time.DateOnly)
		return carrier.Key, sum
	}).To("daily-delays")
}

// rotation is a series of departures of one plane.
type rotation struct {
	First   time.Time `json:"first"`
	Last    time.Time `json:"last"`
	Flights int64     `json:"flights"`
}

// rotations finds the series in which a plane left New York at most 12 hours after its previous
// departure.
func rotations(byPlane streams.GroupedStream[string, flight]) {
	sessions := streams.CountSessions(byPlane, streams.Session(12*time.Hour, streams.Grace(0)),
		streams.Materialized("rotations"), streams.EmitFinal())
	streams.Map(sessions.ToStream(), func(plane streams.Windowed[string], n int64) (string, rotation) {
		first, last := plane.Start, plane.End
		return plane.Key, rotation{first.UTC(), last.UTC(), n}
	}).To("rotations")
}

// location is the destination of a plane's latest flight.
type location struct {
	Flight string `json:"flight"`
	airport
}

// planeLocations joins the latest flight of each plane with its destination, so the foreign key
// changes with nearly every flight. The table of airports lacks four destinations in the Caribbean,
// and a plane that flies to one of them is deleted from the result.
func planeLocations(
	byPlane streams.GroupedStream[string, flight], airports streams.Table[string, airport],
) streams.Table[string, location] {
	latest := byPlane.Reduce(func(_, next flight) flight { return next }, streams.Materialized("latest-flight"))
	locations := streams.JoinForeignKey(latest, airports,
		func(_ string, f flight) (string, bool) { return f.Destination, true },
		func(f flight, a airport) location { return location{f.ID, a} },
		streams.Named("destination"), streams.Materialized("plane-locations"))
	locations.ToStream().To("plane-locations")
	return locations
}

// planeCount is the number of planes in a time zone.
type planeCount struct {
	Planes int64 `json:"planes"`
}

// planesPerTimeZone regroups the result of the foreign-key join. A plane that moves is subtracted
// from its previous time zone.
func planesPerTimeZone(locations streams.Table[string, location]) {
	byZone := streams.GroupTable(locations, func(_ string, l location) (string, string) { return l.TimeZone, l.Flight })
	counts := byZone.Count(streams.Materialized("planes-per-time-zone")).Filter(func(_ string, n int64) bool {
		return n != 0
	})
	streams.MapValues(counts.ToStream(), func(n int64) planeCount { return planeCount{n} }).To("planes-per-time-zone")
}
