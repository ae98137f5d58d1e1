package otlp

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
	"unicode/utf8"

	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	metrics "go.opentelemetry.io/proto/slim/otlp/metrics/v1"
	"google.golang.org/protobuf/proto"
)

func encode(t testing.TB, list ...*metrics.Metric) []byte {
	payload, err := proto.Marshal(&metrics.MetricsData{ResourceMetrics: []*metrics.ResourceMetrics{
		{ScopeMetrics: []*metrics.ScopeMetrics{{Metrics: list}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	return payload
}

func gauge(points ...*metrics.NumberDataPoint) *metrics.Metric {
	return &metrics.Metric{Name: "gauge", Data: &metrics.Metric_Gauge{Gauge: &metrics.Gauge{DataPoints: points}}}
}

func example(t testing.TB) []byte {
	node := &common.KeyValue{Key: "node_id", Value: &common.AnyValue{Value: &common.AnyValue_IntValue{IntValue: 2}}}
	sum := &metrics.Sum{
		DataPoints:             []*metrics.NumberDataPoint{{Value: &metrics.NumberDataPoint_AsInt{AsInt: 7}}},
		AggregationTemporality: metrics.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA,
		IsMonotonic:            true,
	}
	return encode(t,
		gauge(&metrics.NumberDataPoint{
			Attributes: []*common.KeyValue{node},
			Value:      &metrics.NumberDataPoint_AsDouble{AsDouble: 1.5},
		}),
		&metrics.Metric{Name: "sum", Data: &metrics.Metric_Sum{Sum: sum}},
		&metrics.Metric{Name: "histogram", Data: &metrics.Metric_Histogram{Histogram: &metrics.Histogram{}}},
	)
}

func TestDecode(t *testing.T) {
	want := Metrics{Unsupported: 1, Points: []Point{
		{Name: "gauge", Attributes: []Attribute{{"node_id", "2"}}, Value: 1.5},
		{Name: "sum", Attributes: []Attribute{}, Value: 7, IsDelta: true, IsMonotonic: true},
	}}
	if got, err := Decode(example(t)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestDecodeRejectsExpensivePayloads(t *testing.T) {
	emptyResources := bytes.Repeat([]byte{0x0a, 0}, 50_000)
	emptyPoints := encode(t, gauge(make([]*metrics.NumberDataPoint, 50_000)...))
	for _, payload := range [][]byte{emptyResources, emptyPoints} {
		if _, err := Decode(payload); !errors.Is(err, ErrTooLarge) {
			t.Errorf("50,000 empty messages: %v", err)
		}
	}
	nested := &common.AnyValue{}
	for range 100 {
		list := &common.ArrayValue{Values: []*common.AnyValue{nested}}
		nested = &common.AnyValue{Value: &common.AnyValue_ArrayValue{ArrayValue: list}}
	}
	point := &metrics.NumberDataPoint{Attributes: []*common.KeyValue{{Value: nested}}}
	if _, err := Decode(encode(t, gauge(point))); err == nil {
		t.Error("a deeply nested attribute was decoded")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(example(f))
	f.Add(bytes.Replace(example(f), []byte("node"), []byte("no\xffe"), 1))
	f.Fuzz(func(t *testing.T, payload []byte) {
		decoded, _ := Decode(payload)
		for _, point := range decoded.Points {
			for _, a := range point.Attributes {
				if !utf8.ValidString(a.Key) || !utf8.ValidString(a.Value) {
					t.Errorf("the attribute %q is not UTF-8", a)
				}
			}
		}
	})
}
