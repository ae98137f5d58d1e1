package tombstone

import (
	"testing"
	"time"

	"github.com/moldau/moldau"
)

func TestCheck(t *testing.T) {
	removed := Removed{End: 10, CleanedMs: 1000}
	for name, c := range map[string]struct {
		log     Removed
		next    moldau.Offset
		sinceMs int64
		want    Verdict
	}{
		"no tombstone was removed":         {next: 1, want: Complete},
		"it has read the last one":         {log: removed, next: 10, want: Complete},
		"it stopped before the last one":   {log: removed, next: 9, sinceMs: 999, want: Missed},
		"its load began after the removal": {log: removed, next: 9, sinceMs: 1000, want: Complete},
		"it has read nothing":              {log: Unknown(), want: Complete},
		"the broker is Apache Kafka":       {log: Decode(nil), next: 9, want: Uncertain},
		"it is beyond the unknown part":    {log: Removed{KnownFrom: 9}, next: 9, want: Complete},
		"a known loss is no estimate":      {log: removed.Union(Unknown()), next: 9, want: Missed},
	} {
		if got := Decode(c.log.Encode()).Check(c.next, time.UnixMilli(c.sinceMs)); got != c.want {
			t.Errorf("%s: got the verdict %d, want %d", name, got, c.want)
		}
	}
}
