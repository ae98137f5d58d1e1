package restproxy

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/race"
)

// It does not use startCluster, because parallel tests would allocate too.
func TestPageFetchesAboutItsOwnSize(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	brokers, err := cluster.New(cluster.Options{Brokers: 1, Topics: []cluster.Topic{{Name: "t", Partitions: 1}}})
	must(t, err)
	t.Cleanup(brokers.Close)
	kafka, err := brokers.NewClient(kgo.ProducerBatchMaxBytes(8<<10), kgo.ProducerBatchCompression(kgo.NoCompression()))
	must(t, err)
	t.Cleanup(kafka.Close)
	c := &testCluster{endpoint: startProxy(t, brokers.Addrs()[0]), kafka: kafka}
	c.produce("t", 0, strings.Fields(strings.Repeat(strings.Repeat("s", 100)+" ", 1000))...)
	c.produce("t", 0, strings.Fields(strings.Repeat(strings.Repeat("L", 5000)+" ", 300))...)
	readPage := func(offset string) {
		p := c.read("/topics/t/partitions/0/records?wait_ms=0&max_records=10&offset=" + offset)
		if len(p.Records) != 10 {
			t.Errorf("the page at %s has %d records", offset, len(p.Records))
		}
	}

	readPage("0")
	readPage("0")
	readPage("1100") // the estimate is far too small for these records
	if allocated := race.BytesPerRun(t, 10, func() { readPage("0") }); allocated > fetchBytesMax/5 {
		t.Errorf("a page of ten small records allocates %d bytes", allocated)
	}
}
