package records

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
)

func TestRecordWriterPrintsTimestampsAfter2262(t *testing.T) {
	for _, output := range []string{"text", "json"} {
		write, err := recordWriter(t.Context(), &command.CLI{Output: output}, outputOptions{template: `"timestamp":%T,`})
		if err != nil {
			t.Fatal(err)
		}
		for _, ms := range []int64{
			-1, 0, 1_700_000_000_000, 9_223_372_036_855, 1_700_000_000_000_000, 1<<57 - 1, -1 << 57,
		} {
			got, err := write(nil, &kgo.Record{Timestamp: time.UnixMilli(ms)})
			if err != nil || !strings.Contains(string(got), `"timestamp":`+strconv.FormatInt(ms, 10)+",") {
				t.Errorf("timestamp %d as %s: %s, %v", ms, output, got, err)
			}
		}
	}
}
