package console

import (
	"context"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The rates on a broker's page cover one to two times trafficWindowStep. Readings older than
// trafficAgeMax are discarded.
const (
	trafficWindowStep = 15 * time.Second
	trafficAgeMax     = time.Minute
)

// trafficWindows holds two earlier readings of each broker whose page is open.
type trafficWindows struct {
	mu struct {
		sync.Mutex
		byBroker map[int32]trafficWindow
	}
}

type trafficWindow struct{ older, newer admin.Traffic }

// advance records a reading, and returns the earlier one to compare it with, or the zero value.
func (t *trafficWindows) advance(broker int32, current admin.Traffic) admin.Traffic {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.byBroker == nil {
		t.mu.byBroker = map[int32]trafficWindow{}
	}
	maps.DeleteFunc(t.mu.byBroker, func(_ int32, w trafficWindow) bool {
		return current.ReadAt.Sub(w.newer.ReadAt) > trafficAgeMax
	})
	w, ok := t.mu.byBroker[broker]
	if !ok {
		t.mu.byBroker[broker] = trafficWindow{older: current, newer: current}
		return admin.Traffic{}
	}
	if current.ReadAt.Sub(w.newer.ReadAt) >= trafficWindowStep {
		w = trafficWindow{older: w.newer, newer: current}
		t.mu.byBroker[broker] = w
	}
	return w.older
}

func describeTraffic(s *session, r *http.Request) (any, error) {
	id, err := parseBrokerID(r)
	if err != nil {
		return nil, err
	}
	current, err := s.admin.ReadTraffic(r.Context(), id, wire.TrafficRequest{WithClients: true})
	if err != nil {
		return nil, err
	}
	return current.Since(s.traffic.advance(id, current)), nil
}

// sampleTraffic reads the counters of the brokers that have reported the sizes of their replicas in
// a.Sizes. Both need DESCRIBE on the cluster, so this avoids requests that would be denied. A
// broker that fails is left out.
func sampleTraffic(ctx context.Context, cl *admin.Client, a admin.Activity) map[int32]admin.Traffic {
	sampled := map[int32]admin.Traffic{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id := range a.Sizes {
		wg.Go(func() {
			traffic, err := cl.ReadTraffic(ctx, id, wire.TrafficRequest{})
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			sampled[id] = traffic
		})
	}
	wg.Wait()
	return sampled
}

// measureTraffic returns the values of each broker's charts between two readings, with times in
// milliseconds. A seriesKey is the metric of a chart and the ID of the broker.
func measureTraffic(before, after map[int32]admin.Traffic) map[seriesKey]float64 {
	values := map[seriesKey]float64{}
	for id, current := range after {
		name := strconv.Itoa(int(id))
		traffic := current.Since(before[id])
		if traffic.Rates.BytesIn == nil { // there is no earlier reading to compare with
			continue
		}
		values[seriesKey{received, name}] = *traffic.Rates.BytesIn
		values[seriesKey{sent, name}] = *traffic.Rates.BytesOut
		values[seriesKey{connections, name}] = float64(traffic.Connections)
		for _, r := range traffic.Requests {
			switch r.Name {
			case "Produce":
				values[seriesKey{produceTime, name}] = 1000 * r.P99Seconds
			case "FetchConsumer": // its work time leaves out the wait for new records
				values[seriesKey{fetchTime, name}] = 1000 * r.WorkP99Seconds
			}
		}
	}
	return values
}
