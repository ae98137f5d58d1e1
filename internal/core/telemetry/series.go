package telemetry

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
	"unique"

	"github.com/moldau/moldau/internal/proto/otlp"
)

// Series is one time series of a client, in the terms of Prometheus. Its name is interned, because
// all clients of one library have the same names. Labels are not, because clients rarely share
// them.
type Series struct {
	key       seriesKey
	Value     float64
	IsCounter bool
	isDelta   bool // the client pushes changes, and Value is their sum
}

type seriesKey struct {
	name   unique.Handle[string]
	labels string // names and values, joined by labelSeparator
}

const (
	labelSeparator = "\xff" // no UTF-8 text contains it

	nameBytesMax   = 200
	labelsBytesMax = 1024
	labelsMax      = 16
	// The weight of a series is 1, plus 1 for every bytesPerWeight bytes of its name and labels.
	bytesPerWeight    = 256
	instanceWeightMax = 5000 // of all series of one client instance
)

// Name returns the metric name, such as kafka_client_producer_record_send_total.
func (s Series) Name() string { return s.key.name.Value() }

// AppendLabels appends alternating names and values, sorted by name.
func (s Series) AppendLabels(dst []string) []string {
	for rest := s.key.labels; rest != ""; {
		var part string
		part, rest, _ = strings.Cut(rest, labelSeparator)
		dst = append(dst, part)
	}
	return dst
}

func weigh(series ...Series) (weight int) {
	for _, s := range series {
		weight += 1 + (len(s.Name())+len(s.key.labels))/bytesPerWeight
	}
	return weight
}

// Push is the content of one PushTelemetry request, within the limits for one client.
type Push struct {
	series     []Series
	attributes map[string]string // by the names in attributeNames
	dropped    int               // points that were unsupported, invalid or beyond a limit; not NaN or Inf
}

// attributeNames are the attributes with which a client describes itself (KIP-714).
var attributeNames = []string{"client_rack", "group_id", "group_instance_id", "group_member_id", "transactional_id"}

// NewPush converts the metrics that the selection includes. It drops those that exceed a limit.
func NewPush(m otlp.Metrics, selection Selection) Push {
	push := Push{attributes: map[string]string{}, dropped: m.Unsupported}
	for _, a := range m.Resource {
		if a.Value != "" && slices.Contains(attributeNames, a.Key) {
			push.attributes[a.Key] = clip(a.Value)
		}
	}
	push.series = make([]Series, 0, min(len(m.Points), instanceWeightMax))
	weight := 0
	for _, point := range m.Points {
		if len(point.Name) > nameBytesMax || weight >= instanceWeightMax {
			push.dropped++
			continue
		}
		if !selection.includes(point.Name) || !isFinite(point.Value) {
			continue
		}
		labels, ok := encodeLabels(point.Attributes)
		if !ok || (point.IsMonotonic && point.Value < 0) {
			push.dropped++
			continue
		}
		name := "kafka_client_" + sanitize(strings.TrimPrefix(point.Name, "org.apache.kafka."))
		series := Series{
			key:       seriesKey{name: unique.Make(name), labels: labels},
			Value:     point.Value,
			IsCounter: point.IsMonotonic,
			isDelta:   point.IsDelta,
		}
		weight += weigh(series)
		push.series = append(push.series, series)
	}
	return push
}

func isFinite(v float64) bool { return !math.IsNaN(v) && !math.IsInf(v, 0) }

// encodeLabels returns false if the attributes exceed a limit, if a value is not UTF-8, or if two
// get the same name. Prometheus would reject the whole scrape for such a series.
func encodeLabels(attributes []otlp.Attribute) (string, bool) {
	if len(attributes) > labelsMax {
		return "", false
	}
	var labels []otlp.Attribute
	size := 0
	for _, a := range attributes {
		size += len(a.Key) + len(a.Value)
		// A value that is not UTF-8 could contain labelSeparator, and so add any label.
		if size > labelsBytesMax || !utf8.ValidString(a.Value) {
			return "", false
		}
		if a.Value != "" { // an empty label is the same as none
			labels = append(labels, otlp.Attribute{Key: labelName(a.Key), Value: a.Value})
		}
	}
	slices.SortFunc(labels, func(a, b otlp.Attribute) int { return cmp.Compare(a.Key, b.Key) })
	var parts []string
	for i, label := range labels {
		if i > 0 && label.Key == labels[i-1].Key {
			return "", false
		}
		parts = append(parts, label.Key, label.Value)
	}
	return strings.Join(parts, labelSeparator), true
}

// reservedLabels are set by the broker or by Prometheus. A client must not pose as another.
var reservedLabels = []string{"client_id", "client_instance_id", "principal", "instance", "job"}

// labelName converts the key of an attribute to a Prometheus label name that is valid and not
// reserved.
func labelName(key string) string {
	name := sanitize(key)
	startsWithLetter := name != "" && name[0] != '_' && name[0] > '9' // letters sort after digits
	if !startsWithLetter || slices.Contains(reservedLabels, name) {
		return "exported_" + name
	}
	return name
}

// sanitize replaces all characters but ASCII letters and digits with underscores.
func sanitize(name string) string {
	return strings.Map(func(r rune) rune {
		isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		if isLetter || (r >= '0' && r <= '9') {
			return r
		}
		return '_'
	}, name)
}

// clip returns a copy of the start of a text from a client, as valid UTF-8.
func clip(text string) string {
	const bytesMax = 256
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), bytesMax)], "?"))
}

// merge returns the series of a client after a push. A gauge that the push omits is gone. A sum of
// deltas stays while there is room, because clients omit a delta of zero.
func merge(before, pushed []Series) []Series {
	sums := map[seriesKey]float64{}
	for _, s := range before {
		if s.isDelta {
			sums[s.key] = s.Value
		}
	}
	after := make([]Series, 0, len(pushed))
	positions := make(map[seriesKey]int, len(pushed))
	for _, s := range pushed {
		if s.isDelta {
			// The sum must stay finite.
			s.Value = min(max(sums[s.key]+s.Value, -math.MaxFloat64), math.MaxFloat64)
			sums[s.key] = s.Value
		}
		if i, isRepeated := positions[s.key]; isRepeated {
			after[i] = s
			continue
		}
		positions[s.key] = len(after)
		after = append(after, s)
	}
	weight := weigh(after...)
	for _, s := range before {
		_, isPushed := positions[s.key]
		if s.isDelta && !isPushed && weight < instanceWeightMax {
			after = append(after, s)
			weight += weigh(s)
		}
	}
	return slices.Clone(after) // without spare capacity
}
