#!/usr/bin/env bash
# With group.protocol=consumer, poll of Apache Kafka's Java client 4.4.0 can throw an
# IllegalStateException when the leader of a partition changes. The calling thread checks that a
# position is valid, deserializes records, and then advances the position. Meanwhile the client's
# background thread can mark that position for validation with the new leader.
#
# Steps: a consumer reads 20 partitions, whose leaders move between two brokers twice a second.
# A slow deserializer, small polls and frequent metadata requests only make the race more likely.
# It has also occurred without them.
#
# Expected: poll follows the new leaders without an error.
# Observed, usually within seconds:
#
#   java.lang.IllegalStateException: Cannot set a new position without a valid current position
#
# Usage: kafka-java-consumer-throws-when-a-leader-changes.sh [VERSION]    (default 4.4.0)
# Needs Java 25 and Maven, and takes about a minute. Exits with 1 if the output differs.
set -euo pipefail
version=${1:-4.4.0}
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >pom.xml <<XML
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>findings</groupId><artifactId>race</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>$version</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib

cat >Race.java <<'JAVA'
import java.io.File;
import java.net.ServerSocket;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

public class Race {
    static final int PARTITIONS = 20;

    public static void main(String[] args) throws Exception {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> ProcessHandle.current().children().forEach(child -> {
            child.destroyForcibly();
            child.onExit().join();
        })));
        int controller = freePort(), port1 = freePort(), port2 = freePort();
        start(1, "broker,controller", controller, "PLAINTEXT://127.0.0.1:" + port1 + ",CONTROLLER://127.0.0.1:" + controller);
        start(2, "broker", controller, "PLAINTEXT://127.0.0.1:" + port2);
        String address = "127.0.0.1:" + port1;
        Admin admin = Admin.create(Map.of("bootstrap.servers", address, "default.api.timeout.ms", 180_000));
        while (admin.describeCluster().nodes().get().size() < 2) {
            Thread.sleep(500);
        }
        admin.createTopics(List.of(new NewTopic("t", PARTITIONS, (short) 2))).all().get();
        new Thread(() -> produce(address)).start();
        new Thread(() -> moveLeaders(admin)).start();
        consume(address);
        System.exit(0);
    }

    static void produce(String address) {
        var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", address), new StringSerializer(), new StringSerializer());
        for (int n = 0; ; n++) {
            producer.send(new ProducerRecord<>("t", n % PARTITIONS, "k", "v"));
            LockSupport.parkNanos(n % 10 == 0 ? 5_000_000 : 0);
        }
    }

    static void moveLeaders(Admin admin) {
        for (int round = 0; ; round++) {
            var order = new NewPartitionReassignment(round % 2 == 0 ? List.of(1, 2) : List.of(2, 1));
            var moves = new HashMap<TopicPartition, Optional<NewPartitionReassignment>>();
            for (int p = 0; p < PARTITIONS; p++) {
                moves.put(new TopicPartition("t", p), Optional.of(order));
            }
            try {
                admin.alterPartitionReassignments(moves).all().get();
                admin.electLeaders(ElectionType.PREFERRED, moves.keySet()).partitions().get();
                Thread.sleep(500);
            } catch (Exception e) {
                System.err.println("moving leaders: " + e);
            }
        }
    }

    static void consume(String address) {
        Deserializer<String> slow = (topic, data) -> {
            LockSupport.parkNanos(1_000_000);
            return "";
        };
        Map<String, Object> config = Map.of("bootstrap.servers", address, "group.id", "g", "group.protocol", "consumer",
            "auto.offset.reset", "earliest", "max.poll.records", 2, "metadata.max.age.ms", 100);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), slow);
        consumer.subscribe(List.of("t"));
        long deadline = System.nanoTime() + Duration.ofMinutes(5).toNanos();
        try {
            while (System.nanoTime() < deadline) {
                consumer.poll(Duration.ofMillis(100));
            }
            System.out.println("no exception");
        } catch (IllegalStateException e) {
            System.out.println(e);
        }
    }

    static void start(int id, String roles, int controller, String listeners) throws Exception {
        String config = id + ".properties";
        Files.write(Path.of(config), List.of(
            "node.id=" + id, "process.roles=" + roles, "listeners=" + listeners, "log.dirs=data" + id,
            "controller.quorum.voters=1@127.0.0.1:" + controller, "controller.listener.names=CONTROLLER",
            "offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1"));
        Path log = Path.of(id + ".log");
        if (java(log, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", config).waitFor() != 0) {
            throw new IllegalStateException(Files.readString(log));
        }
        java(log, "kafka.Kafka", config);
    }

    static Process java(Path log, String... args) throws Exception {
        var command = new ArrayList<>(List.of("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", "lib" + File.separator + "*"));
        command.addAll(List.of(args));
        return new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile()).start();
    }

    static int freePort() throws Exception {
        try (var socket = new ServerSocket(0)) {
            return socket.getLocalPort();
        }
    }
}
JAVA

echo "Apache Kafka $version"
timeout 600 java -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp 'lib/*' Race.java | tee output
diff - output <<'WANT'
java.lang.IllegalStateException: Cannot set a new position without a valid current position
WANT
