package mirror_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// The topic "plain" shows when retention has run: it gets a record that is younger than the job.
func TestStandbyAndFailoverKeepUnfinishedJobs(t *testing.T) {
	t.Parallel()
	const checks = "log.retention.check.interval.ms=50"
	source := startCluster(t, cluster.Options{Configs: []string{"log.retention.ms=200", checks}})
	client := connect(t, source)
	_, err := queue.Create(t.Context(), admin.NewClient(client), queue.Spec{Name: "g", Topic: "t"})
	must(t, err)
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())

	s := startStandby(t, source, checks)
	local := connect(t, s.Cluster)
	s.syncUntil("the job and the queue are copied", func() bool {
		ends, _ := kadm.NewClient(local).ListEndOffsets(t.Context(), "t")
		configs, _ := admin.NewClient(local).DescribeConfigs(t.Context(), kmsg.ConfigResourceTypeGroupConfig, "g", nil, false)
		return ends["t"][0].Offset == 1 && admin.ConfigValue(configs, "moldau.queue.topics") == "t"
	})
	_, err = kadm.NewClient(local).CreateTopic(t.Context(), 1, 1, map[string]*string{"retention.ms": new("400")}, "plain")
	must(t, err)
	start := func(topic string) int64 {
		starts, err := kadm.NewClient(local).ListStartOffsets(t.Context(), topic)
		must(t, err)
		return starts[topic][0].Offset
	}
	expectJob := func(when string) {
		r := &kgo.Record{Topic: "plain", Timestamp: time.Now()}
		must(t, local.ProduceSync(t.Context(), r).FirstErr())
		patiently.Until(t, "retention has run", func() bool { return start("plain") > r.Offset })
		if start("t") != 0 {
			t.Fatalf("the job is deleted %s", when)
		}
	}
	expectJob("on the standby")
	must(t, s.send(mirrorctl.Command{Action: mirrorctl.Failover, Inconsistent: true}))
	patiently.UntilNoError(t, "the topic is writable", func() error {
		return local.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr()
	})
	expectJob("after the failover")
}

func TestCopyOfADeletedTopicExpiresOnceNoUndeleteIsPossible(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("waits for a snapshot")
	}
	const checks = "log.retention.check.interval.ms=50"
	topics := []cluster.Topic{{Name: "t", Partitions: 1}}
	source := startCluster(t, cluster.Options{Topics: topics, Configs: []string{"log.retention.ms=200"}})
	client := connect(t, source)
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	s := startStandby(t, source, checks)
	local := kadm.NewClient(connect(t, s.Cluster))
	offset := func(list func(context.Context, ...string) (kadm.ListedOffsets, error)) int64 {
		listed, _ := list(t.Context(), "t")
		return listed["t"][0].Offset
	}
	s.syncUntil("the record is copied", func() bool { return offset(local.ListEndOffsets) == 1 })

	_, err := kadm.NewClient(client).DeleteTopic(t.Context(), "t")
	must(t, err)
	deleted := time.Now()
	s.syncUntil("a snapshot leaves the topic out", func() bool { return time.Since(deleted) > 12*time.Second })
	if offset(local.ListStartOffsets) != 0 {
		t.Fatal("the record has expired although the source can restore its topic")
	}
	noUndelete := []kadm.AlterConfig{{Name: "moldau.undelete.retention.ms", Value: new("0")}}
	_, err = kadm.NewClient(client).AlterBrokerConfigs(t.Context(), noUndelete)
	must(t, err)
	s.syncUntil("the record has expired", func() bool { return offset(local.ListStartOffsets) == 1 })
}
