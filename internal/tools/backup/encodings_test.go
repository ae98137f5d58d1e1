package backup

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	golden.Check(t, golden.Encodings{
		manifestName:        golden.JSON[Manifest](),
		"magic and version": fmt.Appendf(nil, "%s %d", manifestMagic, manifestVersion),
		"file names":        fmt.Append(nil, []string{manifestName, manifestSum, recordsName, unfinishedName}),
	})
}
