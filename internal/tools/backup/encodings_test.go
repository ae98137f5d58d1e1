package backup

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	plain := golden.Sample[Manifest]()
	plain.setRewrites(func(string) int { return 0 })
	withoutRewrites, err := json.Marshal(plain)
	if err != nil {
		t.Fatal(err)
	}
	golden.Check(t, golden.Encodings{
		manifestName:            withoutRewrites,
		"manifest of version 3": golden.JSON[Manifest](),
		"magic and version":     fmt.Appendf(nil, "%s %d", manifestMagic, manifestVersion),
		"file names":            fmt.Append(nil, []string{manifestName, manifestSum, recordsName, unfinishedName}),
	})
}
