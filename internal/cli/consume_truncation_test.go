package cli

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

// The consumer has printed the records below offset 10, and the client has skipped to offset 12.
func TestConsumeReportsOnlyRealTruncation(t *testing.T) {
	for _, c := range []struct {
		name    string
		resetTo int64
		epoch   int32
		lost    bool
	}{
		{"only skipped records are read again", 10, 5, false},
		{"a printed record is gone", 9, 5, true},
		{"the epoch is gone", 10, 4, true},
		{"the divergence was not located", 12, 5, true},
	} {
		co := &directConsumer{
			next: admin.Offsets{"t": {0: 10}},
		}
		co.out = bufio.NewWriter(io.Discard)
		co.write = func(dst []byte, _ *kgo.Record) ([]byte, error) { return dst, nil }
		err := co.printFetches(kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "t", Partitions: []kgo.FetchPartition{
			{Records: []*kgo.Record{{Topic: "t", Offset: 12}}}, // fetched after the rewind
			{
				Err: &kgo.ErrDataLoss{
					Topic:           "t",
					ConsumedTo:      12,
					ConsumedToEpoch: 5,
					ResetTo:         c.resetTo,
					ResetToEpoch:    c.epoch,
				},
			},
		}}}}})
		if (err != nil) != c.lost || (c.lost && !strings.Contains(err.Error(), "lost records")) || co.printed != 1 {
			t.Errorf("%s: printed %d records, error %v", c.name, co.printed, err)
		}
	}
}
