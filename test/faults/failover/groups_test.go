package failover

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestQueue continues a queue on the standby. It must keep its settings, its progress and its dead letters.
func TestQueue(t *testing.T) {
	t.Parallel()
	source := startCluster(t, 1, nil)
	standby := startCluster(t, 1, source, "prod")
	work := func(c cluster, deliveries, script string) {
		t.Helper()
		c.run(t, "queue", "work", "jobs", "--max", deliveries, "--", "sh", "-c", script)
	}
	source.run(t, "queue", "create", "jobs")
	source.write(t, "jobs", 2)
	work(source, "2", "exit 65")
	source.awaitOutput(t, "queue describe jobs", `(?m)^dead +2$`)
	source.run(t, "queue", "redrive", "jobs", "--max", "1")
	work(source, "1", "true")
	source.write(t, "jobs", 3)
	standby.createMirror(t, "prod", ".*")
	source.kill()
	standby.awaitOutput(t, "mirror status prod", `(?ms)^lag +unknown, .*^jobs +mirroring +unknown `)

	standby.failOver(t)
	standby.awaitOutput(t, "queue describe jobs", `(?ms)^ready +3$.*^dead +1$`)
	work(standby, "3", "exit 65")
	standby.awaitOutput(t, "queue describe jobs", `(?ms)^ready +0$.*^dead +4$`)
	standby.expect(t, "queue redrive jobs", fails, "without a promotion")
	standby.run(t, "queue", "redrive", "jobs", "--republish")
	standby.awaitOutput(t, "queue describe jobs", `(?ms)^ready +4$.*^dead +0$`)
}

// TestFinishedJobsStayFinished fails over while the first job of a queue waits, so that its start offset stays.
func TestFinishedJobsStayFinished(t *testing.T) {
	t.Parallel()
	source := startCluster(t, 1, nil)
	standby := startCluster(t, 1, source, "prod")
	source.run(t, "queue", "create", "jobs", "--partitions", "1")
	waiting := &kgo.Record{Topic: "jobs", Headers: []kgo.RecordHeader{{Key: "moldau.delay.ms", Value: []byte("900000")}}}
	check(t, source.client(t).ProduceSync(t.Context(), waiting).FirstErr())
	source.write(t, "jobs", 5)
	source.run(t, "queue", "work", "jobs", "--max", "3", "--", "true")
	standby.createMirror(t, "prod", ".*")
	source.kill()

	standby.failOver(t)
	standby.awaitOutput(t, "queue describe jobs", `(?m)^ready +2$`)
}

// startAhead returns clusters whose topic orders ends at 10 in the snapshot, and at 20 in both logs. The group
// billing is at 5 in the snapshot, and at 15 in both clusters. The group idle is at 0.
func startAhead(t *testing.T, nodes int, emptyTopics ...string) (source, standby cluster) {
	t.Helper()
	source = startCluster(t, nodes, nil)
	standby = startCluster(t, nodes, source, "prod")
	source.run(t, "topic", "create", "orders", "-c", "cleanup.policy=compact")
	for _, topic := range emptyTopics {
		source.run(t, "topic", "create", topic)
	}
	writeWithNewProducers(t, source)
	source.commit(t, "billing", "orders", 5)
	source.commit(t, "idle", "orders", 0)
	standby.createMirror(t, "prod", ".*")
	freezeSnapshot(t, source, standby)
	source.write(t, "orders", 10)
	source.commit(t, "billing", "orders", 15)
	standby.awaitOffset(t, "billing", "orders", 15)
	return source, standby
}

// checkSnapshot checks a standby from startAhead after its failover.
func checkSnapshot(t *testing.T, standby cluster) {
	t.Helper()
	standby.awaitEnd(t, "orders", 10)
	standby.awaitOffset(t, "billing", "orders", 5)
	standby.awaitOffset(t, "idle", "orders", 0)
	writeWithNewProducers(t, standby)
	if records := standby.readCommitted(t, "orders"); len(records) != 20 {
		t.Errorf("the topic has %d records, want the 10 of the snapshot and 10 new ones", len(records))
	}
}

// writeWithNewProducers writes 10 records to orders. Both clusters count their producer IDs from 0, so a record
// in the standby would be dropped as a duplicate if the copied IDs were not changed.
func writeWithNewProducers(t *testing.T, c cluster) {
	t.Helper()
	for range 10 {
		c.write(t, "orders", 1)
	}
}

// TestGroupsSkipNothing checks every kind of group whose offset is beyond the snapshot. The source then returns.
func TestGroupsSkipNothing(t *testing.T) {
	skipUnlessFull(t)
	t.Parallel()
	source, standby := startAhead(t, 1)
	source.commit(t, "newer", "orders", 12)
	standby.awaitOffset(t, "newer", "orders", 12)
	standby.commit(t, "local", "orders", 18)
	check(t, source[0].Freeze()) // it accepts connections, and never responds
	if preview, _ := standby.try(t, "mirror", "failover", "prod"); !strings.Contains(preview, "to the snapshot of 20") {
		t.Errorf("the confirmation does not name the snapshot: %s", preview)
	}
	standby.failOver(t)
	checkSnapshot(t, standby)
	standby.awaitOffset(t, "newer", "orders", noOffset)
	standby.awaitOffset(t, "local", "orders", 10)

	standby.run(t, "topic", "delete", "taken", "--yes")
	source.restart(t, source[0].Dir)
	standby.awaitOutput(t, "mirror status prod", "in orders-0 that are not here, at offsets 10 to 19")
	topics := standby.run(t, "topic", "list")
	if strings.Contains(topics, "taken") {
		t.Errorf("the mirror has created a read-only topic after the failover: %s", topics)
	}
	standby.awaitOffset(t, "billing", "orders", 5)
}

// blockFailover starts a failover that cannot end, because the group billing has a member in the standby.
func blockFailover(t *testing.T, standby cluster) (member *kgo.Client) {
	t.Helper()
	member = standby.client(t, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	member.PollFetches(t.Context())
	output, ok := standby.try(t, "mirror", "failover", "prod", "--yes", "--allow-stale", "--timeout", "3s")
	if ok || !strings.Contains(output, `"billing" has members`) || !strings.Contains(output, "has begun") {
		t.Fatalf("the failover should wait for the group, but printed: %s", output)
	}
	return member
}

// TestInterruptedFailover kills all nodes of the standby in the middle of a failover. They must end it unasked.
func TestInterruptedFailover(t *testing.T) {
	skipUnlessFull(t)
	t.Parallel()
	source, standby := startAhead(t, 3)
	source.kill()
	member := blockFailover(t, standby)
	standby.kill()
	for _, node := range standby {
		node.Restart(t)
	}
	standby.awaitOutput(t, "mirror status prod", `orders +promoting`)
	member.Close()
	standby.awaitOutput(t, "mirror status prod", `(?s)failed over to it.*orders +promoted`)
	checkSnapshot(t, standby)
}

func TestFailoverCanGiveUpAGroup(t *testing.T) {
	skipUnlessFull(t)
	t.Parallel()
	source, standby := startAhead(t, 1)
	source.kill()
	blockFailover(t, standby)
	standby.awaitOutput(t, "mirror failover prod --yes --allow-inconsistent", `(?s)1 of 1 topic promoted.*not consistent.*billing`)
	standby.write(t, "orders", 1)
}

// A transaction may span both topics, and only one of them becomes writable.
func TestFailoverThatLeavesOutATopicIsNotConsistent(t *testing.T) {
	skipUnlessFull(t)
	t.Parallel()
	source, standby := startAhead(t, 1, "payments")
	source.kill()
	blockFailover(t, standby)
	output := standby.run(t, "mirror", "failover", "prod", "payments", "--yes", "--allow-inconsistent")
	if !strings.Contains(output, `not consistent: it leaves out the topic "orders"`) {
		t.Errorf("the failover printed: %s", output)
	}
	standby.write(t, "payments", 1)
}
