package sink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// failingSchemas decodes nothing.
type failingSchemas struct {
	recordjson.Schemas
	err error
}

func (s failingSchemas) ToJSON(context.Context, serde.Context, []byte) (registry.Transcoded, error) {
	return registry.Transcoded{}, s.err
}

func TestKeyCheckIsNotSkippedWhileTheRegistryIsDown(t *testing.T) {
	refusal := func(status int) error {
		return fmt.Errorf("%w: %w", serde.ErrTemporary, &sr.ResponseError{StatusCode: status})
	}
	for cause, want := range map[error]error{
		refusal(http.StatusUnauthorized): serde.ErrTemporary,
		refusal(http.StatusForbidden):    nil,
		serde.ErrTemporary:               serde.ErrTemporary,
		recordjson.ErrNoRegistry:         nil,
		errors.New("malformed"):          nil,
	} {
		d := decoder{table: &table{key: []int{0}}, options: &Options{}, schemas: failingSchemas{err: cause}}
		withSchemaID := &kgo.Record{Key: []byte{0, 0, 0, 0, 1, 2}}
		if err := d.checkKeyFields(t.Context(), []*kgo.Record{withSchemaID}); !errors.Is(err, want) {
			t.Errorf("after %q: got %v, want %v", cause, err, want)
		}
	}
}
