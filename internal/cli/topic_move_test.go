package cli

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/testkit/cluster"
)

func TestTopicMove(t *testing.T) {
	if testing.Short() {
		t.Skip("moves replicas between three brokers")
	}
	t.Parallel()
	disk1, disk2 := t.TempDir(), t.TempDir()
	first := cluster.StartBroker(t, cluster.BrokerOptions(t, disk1+","+disk2, "broker.rack=a")).Info().Bootstrap
	s := newShell(t, "MOLDAU_BOOTSTRAP="+first)
	s.mustRun("", "topic", "create", "t")
	s.mustRun("kept\n", "produce", "t")
	for id, rack := range map[int]string{2: "a", 3: "b"} {
		cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(),
			fmt.Sprint("node.id=", id), "process.roles=broker", "broker.rack="+rack, "moldau.join="+first))
	}
	cluster.AwaitBrokers(t, first, 3)
	s.matchSteps([]step{
		{"topic move t -p 0 --broker 1 --log-dir " + disk1, exitOK, `moved 1 replica`},
		{"topic move t -p 0 --broker 1 --log-dir " + disk2, exitOK, `moved 1 replica`},
		{"cluster log-dirs --topic t", exitOK, `SIZE\n1 +\S+002 +t +0 +\d+ B\n$`},
		{"topic move t -p 0 --broker 1 --log-dir /none", exitFailed, `has no log directory`},
		{"topic move t -p 0 --broker 2 --log-dir /none", exitFailed, `has no replica of t-0`},
		{"topic move t -p 1 --replicas 2", exitFailed, `partition 1 does not exist`},
		{"topic move t -p 0 --replicas 1,9", exitFailed, `broker 9 is not registered`},
		{"topic alter t -c leader.replication.throttled.replicas=*", exitOK, ``},
		{"topic alter t -c follower.replication.throttled.replicas=0:9", exitOK, ``},
		{"topic move t -p 0 --replicas 3,1", exitOK, `(?s)t +0 +1 +3,1 .*done: 1 move`},
		{"config describe topic t --key leader.replication.throttled.replicas", exitOK, `replicas +\* `},
		{"config describe topic t --key follower.replication.throttled.replicas", exitOK, `replicas[^:]*$`},
		{"topic move t -p 0 --replicas 1,2", exitFailed, `would be in 1 rack instead of 2`},
		{"topic move t -p 0 --replicas 3", exitFailed, `survive fewer failures; t-0 would be in 1 rack instead of 2\n.*--force`},
		{"topic alter t -c min.insync.replicas=2", exitOK, ``},
		{"topic move t -p 0 --replicas 3 --force", exitFailed, `min.insync.replicas is 2`},
		{"topic move t -p 0 --leader 2", exitFailed, `broker 2 has no replica`},
		{"topic move t -p 0 --leader 1", exitOK, `3,1 +1,3 +0 B`},
		{"topic describe t", exitOK, `\n0 +1 +\d+ +1,3 `},
		{"config set broker 2 cordoned.log.dirs=*", exitOK, ``},
		{"topic move t -p 0 --replicas 2,3", exitFailed, `broker 2 is cordoned`},
		{"consume t --until end", exitOK, `^kept\n$`},
		{"cluster upgrade-feature moldau.version=999 --yes", exitFailed, `cannot set moldau.version to 999`},
		{"cluster finalize-upgrade", exitOK, `nothing to finalize`},
		{"cluster upgrade-feature share.version=1 --allow-downgrade", exitFailed, `add --yes`},
		{"cluster upgrade-feature share.version=1 --allow-downgrade --yes", exitOK, `share.version is now 1`},
		{"cluster finalize-upgrade", exitFailed, `add --yes`},
	})
}
