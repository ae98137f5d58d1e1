package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// produceAged writes a record whose timestamp lies age in the past.
func (c *testCluster) produceAged(topic string, age time.Duration) {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	r := &kgo.Record{Topic: topic, Value: []byte("old"), Timestamp: time.Now().Add(-age)}
	if err := client.ProduceSync(c.context(), r).FirstErr(); err != nil {
		c.t.Fatal(err)
	}
}

// A replica that is copied later, and then restarted, neither shortens nor renews the retention.
func TestNewReplicaKeepsTheTimeOfWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t, "log.retention.check.interval.ms=1000")
		c.createTopic("t", 1, 3, "retention.ms=100000")
		_, follower := c.leaderAndFollower("t")
		c.stop(follower)
		c.produceAged("t", 90*time.Second)
		writtenAt := time.Now()
		time.Sleep(40 * time.Second)
		c.start(follower)
		c.awaitISR("t", 0, 3)
		c.stop(follower)
		c.start(follower)
		c.awaitISR("t", 0, 3)
		from, _, err := c.replicaOn(follower, "t").Log().FirstSegmentTimes()
		if err != nil || time.UnixMilli(int64(from)).Sub(writtenAt).Abs() > time.Second {
			t.Errorf("the copy ages from %d, want %d: %v", from, writtenAt.UnixMilli(), err)
		}
		time.Sleep(time.Until(writtenAt.Add(95 * time.Second)))
		c.expectRecords("t", "old")
		time.Sleep(10 * time.Second)
		if start := c.replicaOn(follower, "t").LogStart(); start != 1 {
			t.Errorf("after the retention, the log starts at %d", start)
		}
	})
}

func TestTieredRecordStaysForTheRetention(t *testing.T) {
	withTieredCluster(t, 1, []string{"log.retention.check.interval.ms=1000"}, func(c *tieredCluster) {
		c.createTiered("retention.ms=60000")
		c.produceAged("t", time.Hour)
		c.values = []string{"old"}
		c.awaitTiered()
		time.Sleep(40 * time.Second)
		c.expectLog(0)
		time.Sleep(20 * time.Second)
		c.expectLog(1)
	})
}
