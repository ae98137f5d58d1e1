package mirror

import (
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"key of the state topic": golden.JSON[stateKey](),
		"copied offsets":         golden.JSON[map[int32]mirrortask.Position](),
		"final ends":             golden.JSON[[]moldau.Offset](),
	})
}
