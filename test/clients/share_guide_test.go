package clients

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/subject"
)

// guidePrelude defines what the Python code of the guide to queues uses. The jobs of the batch take twice
// as long as a lock lasts. The job "end" follows in a batch of its own.
const guidePrelude = `
import sys, time, confluent_kafka
class CheckedConsumer(confluent_kafka.ShareConsumer):
    def poll(self, timeout):
        messages = super().poll(timeout)
        assert len(messages) <= 1, f"a poll has returned {len(messages)} records"
        return messages
confluent_kafka.ShareConsumer = CheckedConsumer
address = sys.argv[1]
def send(value):
    if value == b"end":
        sys.exit()
    print(value.decode())
    time.sleep(0.1)
`

// The client has no acquire mode, so only the config of the queue keeps it from locking the whole batch.
func TestPythonCodeOfTheQueueGuide(t *testing.T) {
	if testing.Short() {
		t.Skip("runs jobs for longer than a lock lasts")
	}
	subject.SkipIfExternal(t)
	t.Parallel()
	guide, err := os.ReadFile("../../docs/develop/queues.md")
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(guide), "```python\n")
	code, _, _ = strings.Cut(code, "```")
	address := subject.StartCluster(t, 1,
		"offsets.topic.num.partitions=1",
		"share.coordinator.state.topic.num.partitions=1",
		"group.share.min.record.lock.duration.ms=1000",
		"group.share.min.heartbeat.interval.ms=100",
		"group.share.heartbeat.interval.ms=100",
		"group.share.assignment.interval.ms=0")[0].Address
	create := "queue create emails -p 1 --attempts 2 --backoff 0 --lock-duration 2s -b " + address
	if _, stderr, status := subject.RunCommand(t, strings.Fields(create)...); status != 0 {
		t.Fatal(stderr)
	}

	producer := franzClient(t, address, kgo.DefaultProduceTopic("emails"), kgo.ManualFlushing())
	var want strings.Builder
	for job := range 40 {
		producer.Produce(t.Context(), kgo.StringRecord(fmt.Sprint(job)), nil)
		fmt.Fprintln(&want, job)
	}
	if err := producer.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	producer.Produce(t.Context(), kgo.StringRecord("end"), nil)
	if err := producer.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := runProgram(t, nil, python(t), "-c", guidePrelude+code, address); got != want.String() {
		t.Errorf("the jobs did not run once each, with a confirmed acknowledgement:\n%s", got)
	}
}
