package everyday

import (
	"time"

	"github.com/moldau/moldau/streams"
)

// Revenue looks up the customer of each order, and sums the cents by region.
func Revenue(
	orders streams.Stream[string, Order], customers streams.Table[string, Customer],
) streams.Table[string, int64] {
	type sale struct {
		Region string
		Cents  int64
	}
	sales := streams.JoinTable(orders, customers, func(o Order, c Customer) sale { return sale{c.Region, o.Cents} })
	cents := streams.Map(sales, func(_ string, s sale) (string, int64) { return s.Region, s.Cents })
	return cents.GroupByKey().Reduce(func(a, b int64) int64 { return a + b }, streams.Materialized("by-region"))
}

// Verdict says whether an order is unusual for its customer.
type Verdict struct {
	Order        string
	OrdersSoFar  int64
	IsSuspicious bool
}

// Fraud flags the orders of more than three times their customer's average. The aggregation is added
// before the join, so the average includes the order itself.
func Fraud(orders streams.Stream[string, Order]) streams.Stream[string, Verdict] {
	type habit struct{ Orders, Cents int64 }
	habits := streams.Aggregate(orders.GroupByKey(),
		func() habit { return habit{} },
		func(_ string, o Order, h habit) habit { return habit{h.Orders + 1, h.Cents + o.Cents} },
		streams.Materialized("habits"))
	return streams.JoinTable(orders, habits, func(o Order, h habit) Verdict {
		return Verdict{Order: o.ID, OrdersSoFar: h.Orders, IsSuspicious: o.Cents*h.Orders > 3*h.Cents}
	})
}

// Overspending emits the total of a customer after each order that leaves it above limit, in cents.
func Overspending(orders streams.Stream[string, Order], limit int64) streams.Stream[string, int64] {
	cents := streams.MapValues(orders, func(o Order) int64 { return o.Cents })
	spent := cents.GroupByKey().Reduce(func(a, b int64) int64 { return a + b }, streams.Materialized("spent"))
	return spent.ToStream().Filter(func(_ string, total int64) bool { return total > limit })
}

// HighAverages emits the average order of a customer whenever it is above limit, in cents. The sum and the
// count are in one aggregate, so that they always change together.
func HighAverages(orders streams.Stream[string, Order], limit int64) streams.Stream[string, int64] {
	type spending struct{ Orders, Cents int64 }
	spent := streams.Aggregate(orders.GroupByKey(),
		func() spending { return spending{} },
		func(_ string, o Order, s spending) spending { return spending{s.Orders + 1, s.Cents + o.Cents} },
		streams.Materialized("spending"))
	averages := streams.MapValues(spent.ToStream(), func(s spending) int64 { return s.Cents / s.Orders })
	return averages.Filter(func(_ string, average int64) bool { return average > limit })
}

// The windows are short, so that results come soon when you try the jobs.
const (
	VisitGap      = 3 * time.Second  // a longer pause ends a visit
	RankingPeriod = 10 * time.Second // of each list of best sellers
	Grace         = 10 * time.Second // how far an order may be out of order
)

// Visits counts the orders of each visit, and emits the count once the visit has ended.
func Visits(orders streams.Stream[string, Order]) streams.Table[streams.Windowed[string], int64] {
	visits := streams.Session(VisitGap, streams.Grace(Grace))
	return streams.CountSessions(orders.GroupByKey(), visits, streams.EmitFinal(), streams.Materialized("visits"))
}

// UniqueOrders drops an order that is sent again within ten minutes.
func UniqueOrders(orders streams.Stream[string, Order]) streams.Stream[string, Order] {
	idOf := func(_ string, o Order) string { return o.ID }
	return streams.Deduplicate(orders, idOf, 10*time.Minute, streams.Grace(Grace), streams.Materialized("seen"))
}

// Ranking has products with their numbers of orders, starting with the highest.
type Ranking = []streams.KeyValue[string, int64]

// BestSellers emits the three best-selling products of each period, once it has ended.
func BestSellers(orders streams.Stream[string, Order]) streams.Table[streams.Windowed[string], Ranking] {
	byProduct := streams.GroupBy(orders, func(_ string, o Order) string { return o.Product })
	periods := streams.Tumbling(RankingPeriod, streams.Grace(Grace))
	sold := streams.CountWindows(byProduct, periods, streams.Materialized("sold"))
	rank := func(_ string, n int64) (group string, score int64) { return "all", n }
	best := streams.TopNWindows(sold, 3, rank, streams.Materialized("best"))
	return streams.SuppressUntilWindowCloses(best, streams.Named("final"))
}

// Destinations has the region to which each order goes. If a customer moves, their orders are updated.
func Destinations(
	ordersByID streams.Table[string, Order], customers streams.Table[string, Customer],
) streams.Table[string, string] {
	customerOf := func(_ string, o Order) (string, bool) { return o.Customer, true }
	regionOf := func(_ Order, c Customer) string { return c.Region }
	return streams.JoinForeignKey(ordersByID, customers, customerOf, regionOf, streams.Named("destinations"))
}
