package logmanager

import (
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	at := *golden.Sample[scrubPosition]()
	golden.Check(t, golden.Encodings{
		scrubFileName: []byte(encodeScrubFile(at, []scrubPosition{at})),
	})
}
