// Package otlp decodes the metrics that clients push (KIP-714). They are a MetricsData message of
// the OpenTelemetry protocol, version 1.
package otlp

import (
	"errors"
	"fmt"
	"strconv"

	common "go.opentelemetry.io/proto/slim/otlp/common/v1"
	metrics "go.opentelemetry.io/proto/slim/otlp/metrics/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Metrics is the content of one push.
type Metrics struct {
	Resource    []Attribute // describes the client; a key may repeat
	Points      []Point
	Unsupported int // the number of histograms and summaries, which no Kafka client sends
}

// Point is the value of a gauge or sum.
type Point struct {
	Name        string
	Attributes  []Attribute
	Value       float64
	IsDelta     bool // the value is the change since the previous push
	IsMonotonic bool // the metric never decreases
}

// Attribute is a label. Both strings are valid UTF-8. The value of a list, map or byte string is empty.
type Attribute struct{ Key, Value string }

// ErrTooLarge means that a payload would take too much memory once it is decoded.
var ErrTooLarge = errors.New("the payload has too many messages for its size")

// An empty message takes two bytes in the payload, and up to 200 in memory. Those of real clients
// take 15 bytes or more on average.
const (
	messagesFree    = 4096 // allowed in a payload of any size
	bytesPerMessage = 8    // each such part of the payload allows one more
	depthMax        = 16
)

// Decode decodes an uncompressed payload. The result does not refer to it.
func Decode(payload []byte) (Metrics, error) {
	var data metrics.MetricsData
	count := countMessages(payload, data.ProtoReflect().Descriptor(), depthMax)
	if count > messagesFree+len(payload)/bytesPerMessage {
		return Metrics{}, ErrTooLarge
	}
	options := proto.UnmarshalOptions{DiscardUnknown: true, RecursionLimit: depthMax}
	if err := options.Unmarshal(payload, &data); err != nil {
		return Metrics{}, fmt.Errorf("decode OTLP metrics: %w", err)
	}
	m := Metrics{Points: make([]Point, 0, len(data.GetResourceMetrics()))} // Java sends one resource per point
	for _, resource := range data.GetResourceMetrics() {
		m.Resource = append(m.Resource, convertAttributes(resource.GetResource().GetAttributes())...)
		for _, scope := range resource.GetScopeMetrics() {
			for _, metric := range scope.GetMetrics() {
				m.add(metric)
			}
		}
	}
	return m, nil
}

// countMessages returns the number of messages that decoding b would allocate. It stops where the
// decoder fails: at a malformed field, and below the given depth.
func countMessages(b []byte, message protoreflect.MessageDescriptor, depth int) int {
	count := 1
	for len(b) > 0 && depth > 0 {
		number, wireType, tagBytes := protowire.ConsumeTag(b)
		if tagBytes < 0 {
			break
		}
		b = b[tagBytes:]
		valueBytes := protowire.ConsumeFieldValue(number, wireType, b)
		if valueBytes < 0 {
			break
		}
		field := message.Fields().ByNumber(number)
		if field != nil && field.Message() != nil && wireType == protowire.BytesType {
			nested, _ := protowire.ConsumeBytes(b)
			count += countMessages(nested, field.Message(), depth-1)
		}
		b = b[valueBytes:]
	}
	return count
}

func (m *Metrics) add(metric *metrics.Metric) {
	const delta = metrics.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA
	sum := metric.GetSum()
	points := metric.GetGauge().GetDataPoints()
	switch {
	case sum != nil:
		points = sum.GetDataPoints()
	case metric.GetGauge() == nil && metric.GetData() != nil:
		m.Unsupported++
	}
	for _, p := range points {
		m.Points = append(m.Points, Point{
			Name:        metric.GetName(),
			Attributes:  convertAttributes(p.GetAttributes()),
			Value:       p.GetAsDouble() + float64(p.GetAsInt()), // at most one is set
			IsDelta:     sum.GetAggregationTemporality() == delta,
			IsMonotonic: sum.GetIsMonotonic(),
		})
	}
}

func convertAttributes(pairs []*common.KeyValue) []Attribute {
	attributes := make([]Attribute, len(pairs))
	for i, pair := range pairs {
		attributes[i] = Attribute{Key: pair.GetKey(), Value: formatValue(pair.GetValue())}
	}
	return attributes
}

func formatValue(value *common.AnyValue) string {
	switch v := value.GetValue().(type) {
	case *common.AnyValue_StringValue:
		return v.StringValue
	case *common.AnyValue_IntValue:
		return strconv.FormatInt(v.IntValue, 10)
	case *common.AnyValue_DoubleValue:
		return strconv.FormatFloat(v.DoubleValue, 'g', -1, 64)
	case *common.AnyValue_BoolValue:
		return strconv.FormatBool(v.BoolValue)
	}
	return ""
}
