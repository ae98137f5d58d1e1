package records

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
)

func TestTerminalGetsNoControlCharacters(t *testing.T) {
	const text, want = "ü\ta\x1b]52;c;\a\u009b\x9b\rb\r\n", "ü\ta" + `\u001b]52;c;\u0007\u009b\x9b\u000db` + "\r\n"
	if got := string(escapeControls([]byte(text))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFetchesShrinkForRecordsThatCompressWell(t *testing.T) {
	s := new(fetchSizer)
	client, err := kgo.NewClient(kgo.WithHooks(s))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	read := func(compressed, uncompressed int) {
		s.OnFetchBatchRead(kgo.BrokerMetadata{}, "t", 0,
			kgo.FetchBatchMetrics{NumRecords: 100, CompressedBytes: compressed, UncompressedBytes: uncompressed})
	}
	for range 100 {
		read(50_000, 100_000)
	}
	if s.mu.limit != command.FetchBytesMax {
		t.Errorf("ordinary records have the limit %d", s.mu.limit)
	}
	read(1000, 1_000_000)
	if s.mu.limit*1000 > 2*decodedFetchBytesMax {
		t.Errorf("records that shrink to a thousandth have the limit %d", s.mu.limit)
	}
}
