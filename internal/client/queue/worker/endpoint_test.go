package worker

import (
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestInternalHeadersAreNotSent(t *testing.T) {
	t.Parallel()
	for name, isSent := range map[string]bool{
		"pg.types": false, "moldau.writer": false, "moldau.watermark": false,
		"trace": true, "pg.op": true, "pg.omitted": true, "moldau.delay.ms": true, "moldau.pipe.error": true,
		"__dlq.errors.topic": true, "__value_schema_id": true,
	} {
		h := http.Header{}
		addMetadata(h, &kgo.Record{Headers: []kgo.RecordHeader{{Key: name, Value: []byte("x")}}})
		if got := h.Get("Moldau-Header-" + name); (got == "x") != isSent || h.Get("Moldau-Omitted") != "" {
			t.Errorf("for %s, the request has %v", name, h)
		}
	}
}
