package clients

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/onebatch"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// guidePrelude defines what the Python code of the guide to queues uses. The client has no acquire mode,
// so only the queue keeps it from locking a whole batch.
const guidePrelude = `
import sys, confluent_kafka
class CheckedConsumer(confluent_kafka.ShareConsumer):
    errors = [confluent_kafka.KafkaError(confluent_kafka.KafkaError._MAX_POLL_EXCEEDED)]
    def poll(self, timeout):
        if self.errors:
            raise confluent_kafka.KafkaException(self.errors.pop())
        messages = super().poll(timeout)
        assert len(messages) <= 100, f"a poll has returned {len(messages)} records"
        return messages
confluent_kafka.ShareConsumer = CheckedConsumer
address = sys.argv[1]
outcomes = [Exception("the first attempt fails"), SystemExit()]
def send(value):
    if value == b"last":
        raise outcomes.pop(0)
    print(value.decode().strip())
`

func TestPythonCodeOfTheQueueGuide(t *testing.T) {
	testGuideWorker(t, "python", func(code, address string) string {
		return runProgram(t, nil, python(t), "-c", guidePrelude+code, address)
	})
}

func TestSpringCodeOfTheQueueGuide(t *testing.T) {
	if !long.IsOn() {
		t.Skip("downloads Spring; set MOLDAU_TEST_LONG")
	}
	classPath, err := peers.SpringClassPath()
	if err != nil {
		peers.SkipOrFail(t, err)
	}
	prelude, err := os.ReadFile("testdata/SpringGuide.java")
	if err != nil {
		t.Fatal(err)
	}
	testGuideWorker(t, "java", func(code, address string) string {
		dir := t.TempDir()
		source := filepath.Join(dir, "SpringGuide.java")
		if err := os.WriteFile(source, append(prelude, code...), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := peers.CompileJava(classPath, dir, source); err != nil {
			t.Fatal(err)
		}
		java := peers.JavaCommandLine("-cp", classPath+string(os.PathListSeparator)+dir, "SpringGuide", address)
		return runProgram(t, nil, java[0], java[1:]...)
	})
}

// The slow job outlasts its shortened lock and a SIGTERM.
func TestNodeCodeOfTheQueueGuide(t *testing.T) {
	const prelude = `let hasFailed = false;
async function handle(job) {
  if (!hasFailed) { hasFailed = true; throw new Error('the first attempt fails'); }
  process.kill(process.pid, 'SIGTERM');
  await sleep(7000);
  console.log(job);
}
`
	if _, err := exec.LookPath("node"); err != nil {
		peers.SkipOrFail(t, err)
	}
	subject.SkipIfExternal(t)
	t.Parallel()
	broker, _, rest := subject.StartWithHTTPAPIs(t, "group.share.min.record.lock.duration.ms=1000")
	run := func(line string) string {
		stdout, stderr, status := subject.RunCommand(t, append(strings.Fields(line), "-b", broker.Address)...)
		if status != 0 {
			t.Fatal(stderr)
		}
		return stdout
	}
	run("queue create jobs --backoff 0 --lock-duration 5s")
	job := &kgo.Record{Topic: "jobs", Value: []byte("job")}
	if err := franzClient(t, broker.Address).ProduceSync(t.Context(), job).FirstErr(); err != nil {
		t.Fatal(err)
	}
	code := strings.Replace(guideCode(t, "http/node-worker.md", "js"), "http://localhost:8082", "http://127.0.0.1:1,"+rest, 1)
	code = strings.Replace(code, "import { handle } from './handle.mjs';", prelude, 1)
	output := runProgram(t, nil, "node", "--input-type=module", "-e", code)
	counts := strings.Join(strings.Fields(run("queue list")), " ")
	if output != "job\n" || !strings.HasSuffix(counts, "jobs 0 0 0 0 0 -") {
		t.Errorf("the worker has printed %q, and left %s", output, counts)
	}
}

func guideCode(t *testing.T, page, language string) string {
	text, err := os.ReadFile("../../../docs/develop/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(text), "```"+language+"\n")
	code, _, _ = strings.Cut(code, "```")
	return code
}

// testGuideWorker passes the guide's code in a language to run, which returns the worker's output. The
// worker prints each job, except that it fails at the job "last", and exits when it gets that again.
func testGuideWorker(t *testing.T, language string, run func(code, address string) string) {
	if testing.Short() {
		t.Skip("starts a broker and a worker")
	}
	subject.SkipIfExternal(t)
	t.Parallel()
	code := guideCode(t, "queues/client-workers.md", language)
	address := subject.StartCluster(t, 1,
		"offsets.topic.num.partitions=1",
		"share.coordinator.state.topic.num.partitions=1")[0].Address
	if _, stderr, status := subject.RunCommand(t, "queue", "create", "emails", "-p", "1", "--backoff", "100ms",
		"-b", address); status != 0 {
		t.Fatal(stderr)
	}
	want := produceGuideJobs(t, address)
	if got := run(code, address); got != want {
		t.Errorf("the jobs did not run once each, with a confirmed acknowledgement:\n%s", got)
	}
}

// produceGuideJobs writes a batch with each codec that is large enough to be trimmed, and then the job
// "last". It returns the others as lines.
func produceGuideJobs(t *testing.T, address string) string {
	var jobs strings.Builder
	for _, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		producer := franzClient(t, address, onebatch.Options(kgo.ProducerBatchCompression(codec))...)
		var records []*kgo.Record
		for range 155 {
			job := rand.Text()
			fmt.Fprintln(&jobs, job)
			records = append(records, &kgo.Record{Topic: "emails", Value: fmt.Appendf(nil, "%100s", job)})
		}
		if err := onebatch.Produce(t.Context(), producer, records...); err != nil {
			t.Fatal(err)
		}
	}
	last := &kgo.Record{Topic: "emails", Value: []byte("last")}
	if err := franzClient(t, address).ProduceSync(t.Context(), last).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return jobs.String()
}
