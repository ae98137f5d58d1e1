package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Traffic holds the request counters of a broker at one time.
type Traffic struct {
	wire.Traffic
	ReadAt time.Time
}

// ReadTraffic returns the counters of a broker. It needs DESCRIBE on the cluster.
func (cl *Client) ReadTraffic(ctx context.Context, broker int32, req wire.TrafficRequest) (Traffic, error) {
	traffic, err := CallBroker(ctx, cl, broker, adminop.DescribeTraffic, req)
	if err != nil {
		return Traffic{}, err
	}
	return Traffic{Traffic: traffic, ReadAt: time.Now()}, nil
}

// Rates are per second. They are nil if they are unknown.
type Rates struct {
	Requests *float64 `json:"requests"`
	BytesIn  *float64 `json:"bytesIn"`
	BytesOut *float64 `json:"bytesOut"`
}

// TrafficRates is the traffic of a broker between two times.
type TrafficRates struct {
	Rates          Rates          `json:"rates"`
	Connections    int64          `json:"connections"`
	Requests       []RequestRates `json:"requests"` // sorted by name
	Clients        []ClientRates  `json:"clients"`
	OmittedClients int            `json:"omittedClients"`
}

// RequestRates describes the requests of one API. The times are upper bounds.
type RequestRates struct {
	Name           string  `json:"name"`
	PerSecond      float64 `json:"perSecond"`
	MedianSeconds  float64 `json:"medianSeconds"`
	P99Seconds     float64 `json:"p99Seconds"`
	WorkP99Seconds float64 `json:"workP99Seconds"` // without waiting, such as for replicas or new records
}

// ClientRates is a client with its rates. They are unknown if it is new, or has closed a connection.
type ClientRates struct {
	wire.ClientTraffic
	Rates Rates `json:"rates"`
}

// Since returns the traffic since an earlier reading of the same broker. The rates are unknown if
// before is the zero value, or if the broker has restarted.
func (t Traffic) Since(before Traffic) TrafficRates {
	seconds := t.ReadAt.Sub(before.ReadAt).Seconds()
	hasRestarted := t.BytesIn < before.BytesIn || t.BytesOut < before.BytesOut
	isComparable := !before.ReadAt.IsZero() && seconds > 0 && !hasRestarted
	perSecond := func(n int64) *float64 { return new(float64(n) / seconds) }

	rates := TrafficRates{Connections: t.Connections, OmittedClients: t.OmittedClients}
	earlier := map[wire.Client]wire.ClientTraffic{}
	for _, c := range before.Clients {
		earlier[c.Client] = c
	}
	for _, c := range t.Clients {
		client := ClientRates{ClientTraffic: c}
		old, wasListed := earlier[c.Client]
		// A client's counters are sums over its open connections, so they fall when it closes one.
		hasClosed := c.Connections < old.Connections || c.Requests < old.Requests ||
			c.BytesIn < old.BytesIn || c.BytesOut < old.BytesOut
		if isComparable && wasListed && !hasClosed {
			client.Rates = Rates{
				Requests: perSecond(c.Requests - old.Requests),
				BytesIn:  perSecond(c.BytesIn - old.BytesIn),
				BytesOut: perSecond(c.BytesOut - old.BytesOut),
			}
		}
		rates.Clients = append(rates.Clients, client)
	}
	if !isComparable {
		return rates
	}
	var requests int64
	for name, times := range t.Requests {
		total := subtractBuckets(times.Total, before.Requests[name].Total)
		work := subtractBuckets(times.Work, before.Requests[name].Work)
		if total.count() == 0 {
			continue
		}
		requests += total.count()
		rates.Requests = append(rates.Requests, RequestRates{
			Name:           name,
			PerSecond:      *perSecond(total.count()),
			MedianSeconds:  total.percentile(50).Seconds(),
			P99Seconds:     total.percentile(99).Seconds(),
			WorkP99Seconds: work.percentile(99).Seconds(),
		})
	}
	slices.SortFunc(rates.Requests, func(a, b RequestRates) int { return cmp.Compare(a.Name, b.Name) })
	rates.Rates = Rates{
		Requests: perSecond(requests),
		BytesIn:  perSecond(t.BytesIn - before.BytesIn),
		BytesOut: perSecond(t.BytesOut - before.BytesOut),
	}
	return rates
}

// timeBuckets maps the upper bounds of a histogram, in microseconds, to counts.
type timeBuckets map[int64]int64

func subtractBuckets(after, before timeBuckets) timeBuckets {
	difference := timeBuckets{}
	for bound, n := range after {
		if n > before[bound] {
			difference[bound] = n - before[bound]
		}
	}
	return difference
}

func (b timeBuckets) count() (total int64) {
	for _, n := range b {
		total += n
	}
	return total
}

// percentile returns 0 if b is empty.
func (b timeBuckets) percentile(percent int64) time.Duration {
	total := b.count()
	var seen int64
	for _, bound := range slices.Sorted(maps.Keys(b)) {
		seen += b[bound]
		if 100*seen >= percent*total {
			return time.Duration(bound) * time.Microsecond
		}
	}
	return 0
}
