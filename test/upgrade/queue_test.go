package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/subject"
)

const queueName = "jobs"

// queueCommand runs `moldau queue` of the current build against one node.
func (c *rollingCluster) queueCommand(n *subject.Node, line string) (stdout string, err error) {
	stdout, stderr, code := subject.RunCommand(c.t, strings.Fields("-b "+n.Address+" queue "+line)...)
	if code != 0 {
		return stdout, errors.New(stderr)
	}
	return stdout, nil
}

// expectQueuesRefused checks that no node creates a part of a queue while one has the previous build.
func (c *rollingCluster) expectQueuesRefused() {
	c.t.Helper()
	for i, n := range c.nodes {
		_, err := c.queueCommand(n, "create "+queueName)
		if !strings.Contains(fmt.Sprint(err), "queues are not enabled") {
			c.t.Errorf("creating a queue through node %d: %v", i+1, err)
		}
	}
	topics, err := c.admin.ListTopics(c.t.Context())
	c.check(err)
	if topics.Has(queueName) || topics.Has("dlq."+queueName) {
		c.t.Errorf("a refused queue has left a topic among %v", topics.Names())
	}
}

// expectQueuesWork checks that the upgrade of the last node has enabled queues.
func (c *rollingCluster) expectQueuesWork() {
	c.t.Helper()
	c.await("a queue", func(context.Context) error {
		_, err := c.queueCommand(c.nodes[0], "create "+queueName)
		return err
	})
	c.check(c.client.ProduceSync(c.t.Context(), &kgo.Record{Topic: queueName, Value: []byte("job")}).FirstErr())
	got, err := c.queueCommand(c.nodes[0], "work "+queueName+" --max 1 -- cat")
	if err != nil || got != "job" {
		c.t.Errorf("the worker received %q: %v", got, err)
	}
}
