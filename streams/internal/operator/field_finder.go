package operator

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// newFieldFinder decodes the values of an input topic as its source does, so it works for every format.
func newFieldFinder[V any](topic string, values serde.Serde[V]) taskrunner.FieldFinder {
	var headers []moldau.Header
	values = serde.Bind(values, data.TopicContext(topic, false /* internal */, false /* key */, &headers))
	return func(r *record.Record, paths [][]string) ([]string, error) {
		headers = r.Headers
		value, err := values.Decode(r.Value)
		if err != nil {
			return nil, err
		}
		for _, path := range paths {
			if data.HasField(value, path) {
				return path, nil
			}
		}
		return nil, nil
	}
}
