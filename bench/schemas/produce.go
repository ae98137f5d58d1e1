package schemas

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

const (
	topic      = "bench"
	partitions = 1
	// A batch has about batchBytes of values. Each client has one request in flight.
	batchBytes, produceClients = 512 << 10, 4
)

// valueSizes are the sizes of the values that are measured.
func valueSizes() []int { return []int{1024, 100} }

// A workload produces to the topic of a new broker, and returns the records per second.
type workload struct {
	name string
	run  func(*node) (float64, error)
}

// alternate runs the workloads in turn, each on an empty log, and returns their rates by name.
func (s *session) alternate(ctx context.Context, workloads ...workload) (rates subject.Runs, err error) {
	for range s.Reps {
		for _, w := range workloads {
			n, err := s.startNode(ctx)
			if err != nil {
				return rates, err
			}
			var rate float64
			err = loadgen.Cluster{Address: n.Address}.CreateTopic(ctx, topic, partitions, nil /* config */)
			if err == nil {
				rate, err = w.run(n)
			}
			n.close()
			if err != nil {
				return rates, fmt.Errorf("%s: %w", w.name, err)
			}
			rates.Add(w.name, rate)
		}
	}
	return rates, nil
}

func (s *session) produceNatively(ctx context.Context, n *node, value []byte) (float64, error) {
	batch, err := loadgen.NewBatch(batchBytes/len(value), len(value), 0 /* no byte limit */, "none", value)
	if err != nil {
		return 0, err
	}
	report, err := loadgen.Cluster{Address: n.Address}.Produce(ctx, loadgen.ProduceSpec{
		Topic:      topic,
		Batch:      batch,
		Clients:    produceClients,
		Acks:       -1,
		Idempotent: true,
		Duration:   s.duration,
	})
	if err != nil {
		return 0, err
	}
	return report.RecordsPerSecond(), nil
}

// produceOverHTTP uses version 2 of the REST Proxy API, with binary values.
func (s *session) produceOverHTTP(ctx context.Context, n *node, value []byte) (float64, error) {
	count := batchBytes / len(value)
	records := slices.Repeat([]map[string][]byte{{"value": value}}, count)
	body, err := json.Marshal(map[string]any{"records": records})
	if err != nil {
		return 0, err
	}
	request := newRequest("POST", "/topics/"+topic, "application/vnd.kafka.binary.v2+json", body)
	rate, err := repeat(ctx, n.rest, produceClients, s.duration, [][]byte{request})
	return rate * float64(count), err
}

func (s *session) compareProduce(ctx context.Context) error {
	for _, size := range valueSizes() {
		value := bytes.Repeat([]byte("x"), size)
		rates, err := s.alternate(ctx,
			workload{name: "native", run: func(n *node) (float64, error) { return s.produceNatively(ctx, n, value) }},
			workload{name: "HTTP", run: func(n *node) (float64, error) { return s.produceOverHTTP(ctx, n, value) }})
		if err != nil {
			return err
		}
		name := fmt.Sprintf("produce %d bytes, ", size)
		s.metrics.Add(name+"Kafka protocol", rates.Median["native"], "records/s")
		s.metrics.Add(name+"HTTP", rates.Median["HTTP"], "records/s")
		s.metrics.AtLeast(produceRatioMin, name+"ratio", rates.Ratio("HTTP", "native"), "x")
	}
	return nil
}
