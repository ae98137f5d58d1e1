package offsetmeta

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

// TestEncodings pins the entries that tools add. The package streams pins those of applications.
func TestEncodings(t *testing.T) {
	marked := setEntry("", MarkerEntry, 0)
	golden.Check(t, golden.Encodings{
		"skipped record":        []byte(AddSkip(marked, SkipRange{Start: 7, End: 8})),
		"skipped range":         []byte(AddSkip(marked, SkipRange{Start: 7, End: 300})),
		"accepted deleted rows": []byte(AcceptDeletedRows(marked)),
	})
}
