package pipe

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

// Trial does with records what a pipe would, without a cluster. Every destination exists, and has no schema.
type Trial struct{ transformer transformer }

// NewTrial ignores the clusters, the range and the rejects of the options.
func NewTrial(o Options) *Trial {
	return &Trial{transformer{
		options:     &o,
		decoder:     recordjson.Decoder{Key: o.KeyFormat, Value: o.ValueFormat},
		outputs:     &destinations{takesLargeRecords: true},
		isSelecting: true, // whether a mode is needed depends on the topics
	}}
}

// Transform returns the results of a record, or why it fails.
func (t *Trial) Transform(ctx context.Context, r *kgo.Record) ([]kgo.Record, error) {
	return t.transformer.transform(ctx, nil, r, time.Now())
}
