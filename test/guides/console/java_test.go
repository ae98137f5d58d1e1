package console

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// startCounter runs a Kafka Streams application with group.protocol=streams until the test ends. It
// counts the topic "words" into "counts".
func startCounter(t *testing.T, address string) {
	startStreamsProgram(t, "../../interop/streamsgroups/testdata/Counter.java",
		"bootstrap.servers="+address, "state.dir="+t.TempDir(), "client.id=java-counter")
}

// startStreamsProgram runs a source file with Kafka Streams on the class path, at most until the test ends.
func startStreamsProgram(t *testing.T, fileAndArgs ...string) *process.Process {
	classPath, err := peers.StreamsClassPath()
	if err != nil {
		peers.SkipOrFail(t, err)
	}
	options := []string{"-Djava.io.tmpdir=" + t.TempDir(), "-cp", classPath}
	command := peers.JavaCommand(context.Background(), append(options, fileAndArgs...)...)
	_, err = command.StdinPipe() // it stops at the end of its input
	must(t, err)
	p, err := process.Start(command)
	must(t, err)
	t.Cleanup(p.Kill)
	return p
}

func TestJavaApplicationAndItsMetrics(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.streams.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address)
	cl.createTopic("words", 2, 1)
	cl.createTopic("counts", 2, 1)
	cl.produce(&kgo.Record{Topic: "words", Key: []byte("1"), Value: []byte("word")})
	_, stderr, code := subject.RunCommand(t, "config", "set", "client-metrics", "everything",
		"metrics=*", "interval.ms=1000", "-b", node.Address)
	if code != 0 {
		t.Fatal(stderr)
	}
	startCounter(t, node.Address)

	b := openTab(t, "http://"+node.HTTP)
	b.visitAll("java-", "applications|counter Stable Kafka Streams")
	b.click("counter")
	b.awaitCount(".node.subtopology", 2)
	b.see("words", "totals", "counts", "Lag 0")
	b.inspect("java-topology")
	b.visitAll("java-", "application?name=counter&tab=tasks|1_1", "application?name=counter&tab=members|0_0",
		"application?name=counter&tab=topics|counter-totals-changelog")

	b.visit("/clients", "java-counter-StreamThread-1-consumer", "apache-kafka-java", "everything")
	b.fill("[type=search]", "1-consumer")
	b.await(`() => document.querySelector('a[href*="instance="]') !== null`)
	b.inspect("java-clients")
	b.clickOn(`a[href*="instance="]`, "")
	b.see("Last push", "kafka_client_consumer_")
	b.fill("[type=search]", "kafka_client_stream_") // the table shows only its first page
	b.see("kafka_client_stream_")
	b.inspect("java-client")
}
