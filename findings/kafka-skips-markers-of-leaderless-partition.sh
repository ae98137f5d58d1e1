#!/usr/bin/env bash
# Apache Kafka 4.3.1 and 4.4.0 complete a transaction without writing its commit marker to a
# partition that has no leader at that moment.
#
# Steps: a transaction writes one record to a partition on broker 1 (also the coordinator) and one
# to a partition whose only replica is on broker 2. Broker 2 is killed and the producer commits.
# Broker 2 is then started again with its data intact.
#
# Expected: the transaction stays in PrepareCommit until broker 2 is back, and both records become
# visible to read_committed consumers.
# Observed: the commit succeeds and the transaction is CompleteCommit while broker 2 is still down.
# The coordinator logs that the partition is "likely deleted already and hence can be skipped".
# The partition never gets the marker, so its last stable offset stays at 0:
#
#   state while broker 2 is down: CompleteCommit
#   partition 0: end offset 2, last stable offset 2
#   partition 1: end offset 1, last stable offset 0
#
# Usage: kafka-skips-markers-of-leaderless-partition.sh [VERSION]    (default 4.3.1)
# Needs Java 25 and Maven, and takes about a minute. Exits with 1 if the output differs.
set -euo pipefail
version=${1:-4.3.1}
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >pom.xml <<XML
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>markers</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>$version</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib

cat >Markers.java <<'JAVA'
import java.io.File;
import java.net.ServerSocket;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.StringSerializer;

public class Markers {
    public static void main(String[] args) throws Exception {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> ProcessHandle.current().children().forEach(child -> {
            child.destroyForcibly();
            child.onExit().join();
        })));
        int controller = freePort(), port1 = freePort(), port2 = freePort();
        format(1, "broker,controller", controller, "PLAINTEXT://127.0.0.1:" + port1 + ",CONTROLLER://127.0.0.1:" + controller);
        format(2, "broker", controller, "PLAINTEXT://127.0.0.1:" + port2);

        start(1);
        String address = "127.0.0.1:" + port1;
        Admin admin = Admin.create(Map.of("bootstrap.servers", address));
        var producer = new KafkaProducer<>(
            Map.<String, Object>of("bootstrap.servers", address, "transactional.id", "x", "transaction.timeout.ms", 600_000),
            new StringSerializer(), new StringSerializer());
        producer.initTransactions(); // Creates __transaction_state while there is only broker 1.
        Process broker2 = start(2);
        admin.createTopics(List.of(new NewTopic("t", Map.of(0, List.of(1), 1, List.of(2))))).all().get();

        producer.beginTransaction();
        producer.send(new ProducerRecord<>("t", 0, "k", "v")).get();
        producer.send(new ProducerRecord<>("t", 1, "k", "v")).get();
        broker2.destroyForcibly().waitFor();
        producer.commitTransaction();

        TransactionState state = null;
        for (int i = 0; i < 60 && state != TransactionState.COMPLETE_COMMIT; i++) {
            Thread.sleep(1000);
            state = admin.describeTransactions(List.of("x")).description("x").get().state();
        }
        System.out.println("state while broker 2 is down: " + state);

        start(2);
        Thread.sleep(15_000); // Leaves the coordinator time to deliver a pending marker.
        for (int p = 0; p < 2; p++) {
            System.out.printf("partition %d: end offset %d, last stable offset %d%n", p,
                end(admin, p, IsolationLevel.READ_UNCOMMITTED), end(admin, p, IsolationLevel.READ_COMMITTED));
        }
        System.exit(0);
    }

    static long end(Admin admin, int partition, IsolationLevel level) throws InterruptedException, ExecutionException {
        var tp = new TopicPartition("t", partition);
        return admin.listOffsets(Map.of(tp, OffsetSpec.latest()), new ListOffsetsOptions(level)).partitionResult(tp).get().offset();
    }

    static void format(int id, String roles, int controller, String listeners) throws Exception {
        Files.write(Path.of(id + ".properties"), List.of(
            "node.id=" + id, "process.roles=" + roles, "listeners=" + listeners, "log.dirs=data" + id,
            "controller.quorum.voters=1@127.0.0.1:" + controller, "controller.listener.names=CONTROLLER",
            "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1", "transaction.state.log.num.partitions=1"));
        Path log = Path.of("format.log");
        if (java(log, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", id + ".properties").waitFor() != 0) {
            throw new IllegalStateException(Files.readString(log));
        }
    }

    static Process start(int id) throws Exception {
        Path log = Path.of("broker" + id + ".log");
        Process broker = java(log, "kafka.Kafka", id + ".properties");
        while (!Files.readString(log).contains("Kafka Server started")) {
            if (!broker.isAlive()) throw new IllegalStateException(Files.readString(log));
            Thread.sleep(500);
        }
        return broker;
    }

    static Process java(Path log, String... args) throws Exception {
        var command = new ArrayList<>(List.of("java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-cp", "lib" + File.separator + "*"));
        command.addAll(List.of(args));
        return new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile()).start();
    }

    static int freePort() throws Exception {
        try (var socket = new ServerSocket(0)) { return socket.getLocalPort(); }
    }
}
JAVA

echo "Apache Kafka $version"
timeout 600 java -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp 'lib/*' Markers.java | tee output
grep -m 1 'likely deleted already' broker1.log || true
diff - output <<'WANT'
state while broker 2 is down: CompleteCommit
partition 0: end offset 2, last stable offset 2
partition 1: end offset 1, last stable offset 0
WANT
