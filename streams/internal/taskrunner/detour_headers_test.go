package taskrunner

import (
	"encoding/binary"
	"testing"

	"github.com/moldau/moldau"
)

// A detour may have records from a build that wrote no trigger.
func TestStepHeaderWithoutTriggerKeepsItsLocations(t *testing.T) {
	for _, key := range []string{"", "k", "key"} {
		var value []byte
		for _, field := range []int64{7, 0, 0, 0, 1, int64(len(key))} {
			value = binary.AppendVarint(value, field)
		}
		value = append(value, key+"value"...)
		var h detourHeaders
		h.cutOrderingHeaders([]moldau.Header{{Key: []byte(stepHeaderKey), Value: value}}, &Flow{IsDetour: true})
		if string(h.locations.Key) != key || string(h.locations.Value) != "value" {
			t.Errorf("key %q: got the locations %q", key, h.locations)
		}
		if h.trigger != recordTrigger || !h.continuesInput {
			t.Errorf("key %q: got the trigger %d, and continuesInput %t", key, h.trigger, h.continuesInput)
		}
	}
}
