package broker

import (
	"strings"
	"testing"
	"testing/synctest"
)

// The first node of a grown cluster names no other node unless the operator adds moldau.join.
func TestFirstNodeOfAGrownClusterLosesItsDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		c.start(c.addNode())
		c.start(c.addNode(joinNode1))
		c.start(c.addNode(joinNode1))
		c.awaitVoters(1, 2, 3)
		c.createTopic("t", 3, 3)
		c.produce("t", "a")
		first, join := c.node(1), "moldau.join=10.0.0.1:9092,10.0.0.2:9092,10.0.0.3:9092"

		c.stop(1)
		first.config = append(first.config, join) // the node has data
		c.start(1)
		c.expectOneCluster()

		c.kill(1)
		c.wipe(1)
		first.config = append(first.config, "moldau.join=")
		c.start(1)
		settle()
		const foreign = "a node of another cluster"
		if page := c.page(1, "/healthz"); !strings.Contains(page, foreign) {
			t.Errorf("/healthz of the stray node: %s", page)
		}
		stray := strings.Count(first.log.String(), foreign)
		others := strings.Count(c.node(2).log.String()+c.node(3).log.String(), foreign)
		if stray != 1 || others < 1 || others > 2 {
			t.Errorf("the stray node has logged %d errors, and the other two %d", stray, others)
		}

		c.stop(1)
		c.wipe(1)
		before := len(first.log.String())
		first.config = append(first.config, join, "node.id=1")
		c.start(1)
		c.awaitVoters(1, 2, 3)
		c.await("the end of the repair is logged", func() bool {
			return strings.Contains(first.log.String(), "the repair has finished")
		})
		c.awaitISR("t", 0, 3)
		log := first.log.String()[before:]
		if strings.Contains(log, "delete the topic") || strings.Count(log, "replicas are offline") != 1 {
			t.Error("the repair was not logged as one summary")
		}
		c.stop(1)
		log = first.log.String()[before:]
		if !strings.Contains(log, "msg=stopping") || !strings.Contains(log, "msg=stopped") {
			t.Error("the shutdown was not logged")
		}
	})
}

// The lists of the running nodes do not name the new ones.
func TestAddNodesToAVoterList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		const voters = "controller.quorum.voters=1@10.0.0.1:9093,2@10.0.0.2:9093,3@10.0.0.3:9093"
		c.start(c.addNode("node.id=4", "process.roles=broker", "controller.listener.names=CONTROLLER", voters))
		c.start(c.addNode("node.id=5", "listeners=PLAINTEXT://10.0.0.5:9092,CONTROLLER://10.0.0.5:9093",
			"controller.listener.names=CONTROLLER", voters+",5@10.0.0.5:9093"))
		c.awaitVoters(1, 2, 3, 5)
		c.stop(1)
		c.start(1)
		c.awaitVoters(1, 2, 3, 5)
	})
}
