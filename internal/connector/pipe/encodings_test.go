package pipe

import (
	"reflect"
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	sample := *golden.Sample[definition]()
	golden.Check(t, golden.Encodings{"definition of a pipe": sample.encode()})
	if decoded, ok := decodeDefinition(sample.encode()); !ok || !reflect.DeepEqual(decoded, sample) {
		t.Errorf("decoded %+v", decoded)
	}
}
