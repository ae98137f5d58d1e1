package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
)

var shortRetention = []string{"log.retention.ms=7000", "log.retention.check.interval.ms=1000"}

const holdWarning = `queue "g" keeps unfinished jobs past the retention of topic t`

func (c *shareFetchTest) expectStartAfterAMinute(want moldau.Offset) {
	c.t.Helper()
	<-time.After(time.Minute)
	if start := c.replicaOn(c.leader("t", 0), "t").LogStart(); start != want {
		c.t.Fatalf("the log starts at %d, want %d", start, want)
	}
}

// startQueue makes "g" a queue that its coordinator knows, at the given offset of "t".
func (c *shareFetchTest) startQueue(start int64, configs ...string) {
	c.t.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "t", At: start})
	altered, err := c.adminClient().AlterShareGroupOffsets(c.context(), "g", offsets)
	if err != nil || altered.Error() != nil {
		c.t.Fatal(err, altered)
	}
	c.configureGroup(append(configs, asQueue)...)
}

func TestRetentionKeepsUnfinishedJobs(t *testing.T) {
	withShareFetch(t, 1, shortRetention, func(c *shareFetchTest) {
		c.startQueue(0, tenRecords, "moldau.queue.paused=true")
		c.produceBatch("t", 0, 2, 1)
		c.expectStartAfterAMinute(0)
		c.produceBatch("t", 0, 2, 1)
		c.stop(1)
		<-time.After(time.Minute)
		c.start(1) // the first retention check precedes the load of the state
		c.expectStartAfterAMinute(0)
		c.expectPage(1, "/healthz", holdWarning)

		c.configureGroup("moldau.queue.paused=false")
		a := c.member("a")
		a.expectFetch("p0 0-1 #1")
		a.expectFetch("p0 2-3 #1")
		a.expectAcknowledge(errcode.None, ackRange(0, 2, share.Accept))
		c.expectStartAfterAMinute(2)
		a.expectAcknowledge(errcode.None, ackRange(3, 3, share.Accept))
		c.expectStartAfterAMinute(4)
		if page := c.page(1, "/healthz"); strings.Contains(page, holdWarning) {
			c.t.Error(page)
		}
	})
}

func TestSettingAnInheritedRetentionReleasesJobs(t *testing.T) {
	withShareFetch(t, 1, shortRetention, func(c *shareFetchTest) {
		c.alterTopic("t", "retention.ms=7000", config.InheritedRetentionKey+"=7000") // as after a failover
		c.startQueue(0)
		c.produceBatch("t", 0, 1, 1)
		c.expectStartAfterAMinute(0)
		c.alterTopic("t", "retention.ms=7000")
		c.expectStartAfterAMinute(1)
	})
}

func TestRetentionDoesNotWaitForOthers(t *testing.T) {
	withShareFetch(t, 1, shortRetention, func(c *shareFetchTest) {
		c.produceBatch("t", 0, 1, 1)
		c.expectStartAfterAMinute(1) // a plain share group
		c.startQueue(1)
		c.produceBatch("t", 0, 1, 1)
		c.expectStartAfterAMinute(1)
		if _, err := c.adminClient().AlterTopicConfigs(c.context(), alterConfigs([]string{"retention.ms=7000"}), "t"); err != nil {
			c.t.Fatal(err)
		}
		c.expectStartAfterAMinute(2)
	})
}

func TestLowSpaceRefusesTheProducersOfAHeldTopic(t *testing.T) {
	withShareFetch(t, 1, shortRetention, func(c *shareFetchTest) {
		c.createTopic("other", 1, 1)
		c.startQueue(0)
		c.produceBatch("t", 0, 1, 1)
		c.produceBatch("other", 0, 1, 1)
		c.expectStartAfterAMinute(0)
		held, low := c.replicaOn(1, "t"), partition.Space{Level: partition.SpaceLow}
		if got := held.HoldRefusal(low); !strings.Contains(got, "'moldau queue purge g'") {
			c.t.Errorf("the refusal is %q", got)
		}
		if got := held.HoldRefusal(partition.Space{}) + c.replicaOn(1, "other").HoldRefusal(low); got != "" {
			c.t.Error(got)
		}
		if got := held.HoldRefusal(partition.Space{Level: partition.SpaceLow, Total: 1 << 30}); got != "" {
			c.t.Errorf("for one record on a large disk: %s", got)
		}
		if _, code := c.broker(1).shares.Purge(c.context(), "g", c.topic("t"), 0, 1); code != errcode.None {
			c.t.Fatal(code)
		}
		if got := held.HoldRefusal(low); got != "" {
			c.t.Errorf("after a purge: %s", got)
		}
	})
}

func TestTieredRetentionKeepsUnfinishedJobs(t *testing.T) {
	withTieredCluster(t, 1, append(shortRetention, shareFetchConfigs...), func(tiered *tieredCluster) {
		c := &shareFetchTest{testCluster: tiered.testCluster}
		c.createTopic("t", 1, 1, "remote.storage.enable=true", "segment.ms=100", "local.retention.ms=1")
		c.startQueue(0)
		tiered.fill(3)
		tiered.awaitTiered()
		c.expectStartAfterAMinute(0)
		c.expectPage(1, "/healthz", holdWarning)
		c.startQueue(3)
		c.expectStartAfterAMinute(3)
	})
}

func TestHoldEndsWithItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, shortRetention...)
		c.createTopic("t", 1, 3)
		client := c.client()
		spec := queue.Spec{Name: "g", Topic: "t", UseExisting: true}
		create := func() {
			if _, err := queue.Create(c.context(), admin.NewClient(client), spec); err != nil {
				t.Fatal(err)
			}
		}
		expectStart := func(want moldau.Offset) {
			t.Helper()
			<-time.After(time.Minute)
			if start := c.replicaOn(c.leader("t", 0), "t").LogStart(); start != want {
				t.Fatalf("the log starts at %d, want %d", start, want)
			}
		}
		create()
		c.produce("t", "job")
		expectStart(0)

		if _, err := kadm.NewClient(client).DeleteGroup(c.context(), "g"); err != nil {
			t.Fatal(err)
		}
		expectStart(1)

		create()
		c.produce("t", "job")
		expectStart(1)
	})
}
