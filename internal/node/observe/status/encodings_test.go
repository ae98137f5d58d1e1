package status

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		"JournalTag response": golden.JSON[journalPage](),
	})
}
