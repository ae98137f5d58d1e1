package records

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestConsumeReportsTruncation(t *testing.T) {
	co := &directConsumer{
		times: newTimeRange(admin.Position{}, nil /* until */), next: admin.Offsets{"t": {0: 10}}}
	co.out = bufio.NewWriter(io.Discard)
	co.write = func(dst []byte, _ *kgo.Record) ([]byte, error) { return dst, nil }
	err := co.printFetches(kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "t", Partitions: []kgo.FetchPartition{
		{Records: []*kgo.Record{{Topic: "t", Offset: 12}}}, // fetched after the rewind
		{Err: &kgo.ErrDataLoss{Topic: "t", ConsumedTo: 10, ResetTo: 9}},
	}}}}})
	if err == nil || !strings.Contains(err.Error(), "lost records") || co.printed != 1 {
		t.Errorf("printed %d records, error %v", co.printed, err)
	}
}

// kgo's error for a CRC mismatch does not include the partition or the offset.
func TestFetchErrorIncludesLocation(t *testing.T) {
	err := fetchError("orders", 3, 42, errors.New("encoded crc 1 does not match calculated crc 2"), "--from")
	var f *admin.Error
	if !errors.As(err, &f) ||
		!strings.Contains(f.Message, "partition 3 of orders cannot be read at offset 42: encoded crc") ||
		!strings.Contains(f.Hint, "log verify") {
		t.Errorf("%v", err)
	}
	if err := fetchError("orders", 3, -1, errors.New("a bad byte"),
		"--from"); !strings.Contains(err.Error(), "partition 3 of orders cannot be read: a bad byte") {
		t.Errorf("with an unknown offset: %v", err)
	}
	if err := fetchError("orders", 3, 42, kerr.TopicAuthorizationFailed,
		""); !strings.Contains(err.Error(), "not authorized") {
		t.Errorf("%v", err)
	}
}
