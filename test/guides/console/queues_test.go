package console

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/subject"
)

// runCommand runs the command line against a node.
func runCommand(t *testing.T, node *subject.Node, line string) {
	t.Helper()
	args := append([]string{"-b", node.Address}, strings.Fields(line)...)
	if stdout, stderr, code := subject.RunCommand(t, args...); code != 0 {
		t.Fatalf("moldau %s: %s%s", line, stdout, stderr)
	}
}

func TestQueues(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1")
	b := openTab(t, "http://"+node.HTTP)
	b.visitAll("empty-", "queues|No queues", "queue?name=x|does not exist")

	runCommand(t, node, "queue create emails")
	runCommand(t, node, "queue create audit --topic emails --dead-letter-topic dlq.emails --use-existing")
	cl := connect(t, node.Address)
	for _, value := range []string{"<script>alert(1)</script>", "ann@", "bob@", "eve@example.com"} {
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "emails", Value: []byte(value)}).FirstErr())
	}
	runCommand(t, node, "queue work emails --max 3 --reject-status 1 -- false")
	runCommand(t, node, "queue work audit --max 4 --reject-status 1 -- false")
	b.visitAll("", "queues|audit emails 0 0 0 0 4|emails emails 0 1 0 0 3",
		"queue?name=emails|Ready 1|Dead 3", "queue?name=emails&tab=configs|moldau.queue.backoff.ms")

	b.click("Dead letters")
	b.see("3 records", "emails-0 at 0 Rejected", "<script>alert(1)</script>")
	b.clickOn("tr.record", "")
	b.see("__dlq.errors.group")
	b.inspect("dead")

	runCommand(t, node, "topic trim-prefix emails --before 1")
	b.click("Redrive dead letters")
	b.click("Preview")
	b.see("Redrives 0 records", "The original is gone for 1 record", "does not reach 2 other records")
	b.click("Redrive")
	b.see("has been removed")
	b.click("Cancel")

	b.click("Redrive dead letters")
	b.fill("gone", "republish", "max", "2")
	b.click("Preview")
	b.see("Every group of the topic receives")
	b.click("Redrive")
	b.see("Redrove 1 record, republished 1; 1 remaining", "Ready 3", "Dead 1")
	b.awaitCount("tr.record", 1)
}
