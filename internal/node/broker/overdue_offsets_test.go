package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/ident"
)

// commitLongAgo commits offset 1 in t-0 with a time that is eight days back.
func (c *testCluster) commitLongAgo(group string) {
	c.t.Helper()
	p := kmsg.OffsetCommitRequestTopicPartition{Offset: 1, Timestamp: time.Now().AddDate(0, 0, -8).UnixMilli()}
	conn := c.connect(c.leader(ident.OffsetsTopic, 0))
	resp := mustRequest[*kmsg.OffsetCommitResponse](conn, &kmsg.OffsetCommitRequest{
		Version:    1,
		Group:      group,
		Generation: -1,
		Topics:     []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}}},
	})
	if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 {
		c.t.Fatalf("the commit fails with error %d", code)
	}
}

func TestOffsetsOutliveTheDefaultRetention(t *testing.T) {
	for _, retention := range []string{"", "offsets.retention.minutes=10080"} {
		synctest.Test(t, func(t *testing.T) {
			settings := "offsets.topic.num.partitions=1 offsets.retention.check.interval.ms=1000 " + retention
			c := startCluster(t, 3, strings.Fields(settings)...)
			c.createTopic("t", 1, 3)
			c.produce("t", "a", "b", "c")
			admin := kadm.NewClient(c.client())
			hasOffset := func() bool {
				offsets, err := admin.FetchOffsets(c.context(), "away")
				if err != nil {
					t.Fatal(err)
				}
				o, ok := offsets.Lookup("t", 0)
				return ok && o.At == 1
			}
			hasOffset() // creates the offsets topic
			c.commitLongAgo("away")
			time.Sleep(10 * time.Second)
			if want := retention == ""; hasOffset() != want {
				t.Fatalf("with %q, the offset exists: %v, want %v", retention, !want, want)
			}
			if strings.Contains(c.page(c.leader(ident.OffsetsTopic, 0), "/metrics"), `consumergroup="away"`) {
				t.Error("the offset has a metric")
			}

			var before kadm.Offsets
			before.AddOffset("t", 0, 2, -1)
			if _, err := admin.DeleteRecords(c.context(), before); err != nil {
				t.Fatal(err)
			}
			c.await("the offset is deleted", func() bool { return !hasOffset() })
		})
	}
}
