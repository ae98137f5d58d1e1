#!/usr/bin/env bash
# franz-go 1.22.2 reports kgo.ErrDataLoss, and rewinds, although nothing was lost, if the last thing
# that it consumed is a transaction marker from a later leader epoch than the last record.
#
# processRespPartition in source.go advances the offset past the records that it skips, but keeps
# the leader epoch of the last record that it returned. After the next leader change it validates
# that pair with OffsetForLeaderEpoch (KIP-320), and the old epoch ends before the offset.
#
# Steps, with one Apache Kafka 4.4.0 broker, whose clean restart raises the leader epoch: write a
# record in a transaction, restart, commit, consume, restart, write another record, consume.
#
# Expected: both consumers read both records without an error.
# Observed:
#
#   default: record at offset 0
#   default: ErrDataLoss: consumed to offset 2, reset to offset 1
#   default: record at offset 2
#   KeepControlRecords: record at offset 0
#   KeepControlRecords: record at offset 2
#
# The second consumer is the control. No record is lost or repeated; the harm is the false alarm.
# Needs Go, Java 25 and Maven, and takes about a minute. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>epochs</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.4.0</version></dependency>
  </dependencies>
</project>
XML

cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const properties = `process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://%s,CONTROLLER://%s
controller.quorum.voters=1@%[2]s
controller.listener.names=CONTROLLER
log.dirs=data
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
log.cleaner.dedupe.buffer.size=2097152
`

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	address := freeAddress()
	check(os.WriteFile("server.properties", fmt.Appendf(nil, properties, address, freeAddress()), 0o600))
	check(java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qk", "-c", "server.properties").Run())
	connect := func(opts ...kgo.Opt) *kgo.Client {
		client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address), kgo.MetadataMinAge(time.Second))...)
		check(err)
		return client
	}

	var broker *exec.Cmd
	start := func() {
		broker = java("kafka.Kafka", "server.properties")
		check(broker.Start())
		for probe := connect(); probe.Ping(ctx) != nil; time.Sleep(500 * time.Millisecond) {
			check(ctx.Err())
		}
	}
	restart := func() {
		check(broker.Process.Signal(syscall.SIGTERM))
		broker.Wait()
		start()
	}
	defer func() { broker.Process.Kill(); broker.Wait() }()
	start()

	producer := connect(kgo.TransactionalID("x"), kgo.TransactionTimeout(10*time.Minute), kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(-1))
	check(producer.BeginTransaction())
	check(producer.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr())
	restart()
	check(producer.EndTransaction(ctx, kgo.TryCommit))

	names := []string{"default", "KeepControlRecords"}
	consumers := []*kgo.Client{
		connect(kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted())),
		connect(kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()),
	}
	events := make([][]string, len(consumers))
	consumeOneRecord := func() {
		for i, consumer := range consumers {
			for done := false; !done; {
				fetches := consumer.PollFetches(ctx)
				check(ctx.Err())
				fetches.EachError(func(_ string, _ int32, err error) {
					fmt.Fprintln(os.Stderr, names[i]+":", err)
					if loss := new(kgo.ErrDataLoss); errors.As(err, &loss) {
						events[i] = append(events[i], fmt.Sprintf("ErrDataLoss: consumed to offset %d, reset to offset %d", loss.ConsumedTo, loss.ResetTo))
					}
				})
				fetches.EachRecord(func(r *kgo.Record) {
					if !r.Attrs.IsControl() {
						events[i], done = append(events[i], fmt.Sprint("record at offset ", r.Offset)), true
					}
				})
			}
		}
	}
	consumeOneRecord()
	restart()
	check(connect().ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr())
	consumeOneRecord()
	for i, name := range names {
		for _, event := range events[i] {
			fmt.Printf("%s: %s\n", name, event)
		}
	}
}

func java(args ...string) *exec.Cmd {
	return exec.Command("java", append([]string{"-Xmx300m", "-XX:TieredStopAtLevel=1", "-cp", "lib/*"}, args...)...)
}

func freeAddress() string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer l.Close()
	return l.Addr().String()
}

func check(err error) {
	if err != nil {
		panic(err) // unlike an exit, this stops the broker
	}
}
GO
{ mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib &&
  go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.2 &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
default: record at offset 0
default: ErrDataLoss: consumed to offset 2, reset to offset 1
default: record at offset 2
KeepControlRecords: record at offset 0
KeepControlRecords: record at offset 2
TEXT
