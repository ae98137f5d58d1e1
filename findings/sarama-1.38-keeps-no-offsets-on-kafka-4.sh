#!/usr/bin/env bash
# Shopify/sarama 1.38.1 silently fails to commit consumer offsets on Apache Kafka 4.4.0.
#
# Unless Consumer.Offsets.Retention is set, sarama commits with OffsetCommit v1, regardless of
# Config.Version. Kafka 4.0 removed that version (KIP-896) and closes the connection. With the
# default Consumer.Return.Errors=false, Consume and Close both return nil.
#
# Steps: a member of a group reads one record, marks it and closes the group. A second member of
# the same group then does the same. Expected: the second member reads offset 1. Observed:
#
#   retention 0s: read offset 0, Consume: <nil>, Close: <nil>
#   retention 0s: read offset 0, Consume: <nil>, Close: <nil>
#   retention 1h0m0s: read offset 0, Consume: <nil>, Close: <nil>
#   retention 1h0m0s: read offset 1, Consume: <nil>, Close: <nil>
#
# The last two lines are the control: a retention makes sarama use OffsetCommit v2.
# Needs Java 25, Maven, Go and Python 3. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
kafka=
trap '[ -z "$kafka" ] || { kill -9 "$kafka"; wait "$kafka" 2>/dev/null || true; }; rm -rf "$dir"' EXIT
cd "$dir"

cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>sarama</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.4.0</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib

mkdir client
cat >client/main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/Shopify/sarama"
)

type readOne struct{ offset int64 }

func (*readOne) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*readOne) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r *readOne) ConsumeClaim(s sarama.ConsumerGroupSession, c sarama.ConsumerGroupClaim) error {
	m := <-c.Messages()
	r.offset = m.Offset
	s.MarkMessage(m, "")
	return nil
}

func main() {
	brokers := os.Args[1:]
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Metadata.Retry.Max = 480 // until the broker has started
	config.Producer.Retry.Max = 100
	config.Producer.Return.Successes = true
	config.Consumer.Group.Rebalance.Retry.Max = 30
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	producer, err := sarama.NewSyncProducer(brokers, config)
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		if _, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: "t"}); err != nil {
			log.Fatal(err)
		}
	}
	for _, retention := range []time.Duration{0, 0, time.Hour, time.Hour} {
		config := *config
		config.Consumer.Offsets.Retention = retention
		group, err := sarama.NewConsumerGroup(brokers, "g-"+retention.String(), &config)
		if err != nil {
			log.Fatal(err)
		}
		r := &readOne{offset: -1}
		err = group.Consume(context.Background(), []string{"t"}, r)
		fmt.Printf("retention %v: read offset %d, Consume: %v, Close: %v\n", retention, r.offset, err, group.Close())
	}
}
GO
(cd client && go mod init finding && go get github.com/Shopify/sarama@v1.38.1 && go build -mod=mod -o ../consume .) >build.log 2>&1 ||
  { cat build.log; exit 2; }

read -r port controller < <(python3 -c '
import socket
print(*(s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]))')
cat >server.properties <<CONF
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$controller
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller
log.dirs=$dir/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
CONF
java -cp 'lib/*' kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties >format.log 2>&1
java -Xmx400m -cp 'lib/*' kafka.Kafka server.properties >server.log 2>&1 &
kafka=$!

./consume "127.0.0.1:$port" | tee observed
diff - observed <<'TEXT'
retention 0s: read offset 0, Consume: <nil>, Close: <nil>
retention 0s: read offset 0, Consume: <nil>, Close: <nil>
retention 1h0m0s: read offset 0, Consume: <nil>, Close: <nil>
retention 1h0m0s: read offset 1, Consume: <nil>, Close: <nil>
TEXT
