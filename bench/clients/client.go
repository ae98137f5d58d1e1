package clients

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	metrics "go.opentelemetry.io/proto/slim/otlp/metrics/v1"
	"google.golang.org/protobuf/proto"

	"github.com/moldau/moldau/internal/loadgen"
)

// A Java consumer has about 75 metrics, and more for each of its partitions.
const (
	commonSeries    = 75
	partitionSeries = 25
	seriesPerClient = commonSeries + partitionSeries
)

// runClient waits for delay, fetches its telemetry subscription (KIP-714), and pushes the payload
// of metrics once per interval.
func runClient(ctx context.Context, conn *loadgen.Conn, payload []byte, delay time.Duration, pushes int) error {
	if err := sleep(ctx, delay); err != nil {
		return err
	}
	resp, err := conn.Do(&kmsg.GetTelemetrySubscriptionsRequest{})
	if err != nil {
		return err
	}
	subscription := resp.(*kmsg.GetTelemetrySubscriptionsResponse)
	if err := kerr.ErrorForCode(subscription.ErrorCode); err != nil {
		return fmt.Errorf("get the telemetry subscription: %w", err)
	}
	req := &kmsg.PushTelemetryRequest{
		ClientInstanceID: subscription.ClientInstanceID,
		SubscriptionID:   subscription.SubscriptionID,
		CompressionType:  int8(kgo.CodecZstd),
		Metrics:          payload,
	}
	for i := range pushes {
		if i > 0 {
			if err := sleep(ctx, time.Duration(subscription.PushIntervalMillis)*time.Millisecond); err != nil {
				return err
			}
		}
		resp, err := conn.Do(req)
		if err == nil {
			err = kerr.ErrorForCode(resp.(*kmsg.PushTelemetryResponse).ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("push metrics: %w", err)
		}
	}
	return nil
}

// encodePayload returns the compressed metrics of a client that has a topic of its own. As in the Java
// client, each metric has its own resource.
func encodePayload(number int, compressor kgo.Compressor) ([]byte, error) {
	attribute := func(key, value string) *common.KeyValue {
		text := &common.AnyValue_StringValue{StringValue: value}
		return &common.KeyValue{Key: key, Value: &common.AnyValue{Value: text}}
	}
	var data metrics.MetricsData
	for i := range seriesPerClient {
		point := &metrics.NumberDataPoint{
			TimeUnixNano: uint64(time.Now().UnixNano()),
			Value:        &metrics.NumberDataPoint_AsDouble{AsDouble: float64(number+i) / 7}, // any fraction will do
		}
		points := []*metrics.NumberDataPoint{point}
		metric := &metrics.Metric{
			Name: fmt.Sprintf("org.apache.kafka.consumer.fetch.manager.metric%d.avg", i),
			Data: &metrics.Metric_Gauge{Gauge: &metrics.Gauge{DataPoints: points}},
		}
		switch {
		case i >= commonSeries:
			metric.Name = "org.apache.kafka.consumer.fetch.manager.records.lag"
			point.Attributes = []*common.KeyValue{
				attribute("topic", fmt.Sprint("orders-", number)),
				attribute("partition", fmt.Sprint(i)),
			}
		case i%3 == 0: // every third metric is a counter
			metric.Data = &metrics.Metric_Sum{Sum: &metrics.Sum{
				DataPoints:             points,
				AggregationTemporality: metrics.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA,
				IsMonotonic:            true,
			}}
		}
		scope := &metrics.ScopeMetrics{Metrics: []*metrics.Metric{metric}}
		data.ResourceMetrics = append(data.ResourceMetrics,
			&metrics.ResourceMetrics{ScopeMetrics: []*metrics.ScopeMetrics{scope}})
	}
	plain, err := proto.Marshal(&data)
	if err != nil {
		return nil, err
	}
	compressed, _ := compressor.Compress(new(bytes.Buffer), plain)
	return compressed, nil
}
