package restproxy

import (
	"bytes"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/streams/serde/registry"
)

// failedLookupsMax limits a request's failed lookups of schemas. Binary data can look as if it had one.
const failedLookupsMax = 8

// decoder returns the decoder that the parameters of a request select.
func (rq *request) decoder(q *query) *recordjson.Decoder {
	parse := func(name string) recordjson.Format {
		format, err := recordjson.ParseFormat(q.text(name, string(recordjson.Auto)))
		if err != nil {
			q.fail("%s: %v", name, err)
		}
		return format
	}
	return &recordjson.Decoder{
		Key:              parse("key_format"),
		Value:            parse("value_format"),
		FailedLookupsMax: failedLookupsMax,
	}
}

// formatRecord returns the JSON form of a record. One that cannot be decoded says why, and does not hold
// up those after it. If the cause is an unavailable registry, the error is returned as well.
func formatRecord(ctx context.Context, d *recordjson.Decoder, topic string, r admin.Record) ([]byte, error) {
	source := &kgo.Record{
		Topic:     topic,
		Partition: r.Partition,
		Offset:    int64(r.Offset),
		Timestamp: time.UnixMilli(int64(r.Timestamp)),
	}
	if !r.IsComplete() {
		return formatOmitted(source, "the record is too large for HTTP, or has too many headers; "+
			"read it with a Kafka client"), nil
	}
	source.Key, source.Value = r.Key, r.Value
	for _, h := range r.Headers {
		source.Headers = append(source.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	decoded := d.Decode(ctx, source)
	line := bytes.TrimSuffix(decoded.AppendLine(nil), []byte("\n"))
	if err := decoded.RegistryError(); err != nil && !registry.IsForbidden(err) {
		return line, errorf(codeUnavailable, "%v; to read the bytes, use key_format=raw and value_format=raw", err)
	}
	return line, nil
}

// formatOmitted has no key and no value, because null would look like a tombstone.
func formatOmitted(r *kgo.Record, reason string) []byte {
	return appendJSON(nil, map[string]any{
		"topic":      r.Topic,
		"partition":  r.Partition,
		"offset":     r.Offset,
		"timestamp":  r.Timestamp.UnixMilli(),
		"valueError": reason,
	})
}
