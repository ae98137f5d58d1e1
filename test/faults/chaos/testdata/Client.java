import java.io.OutputStream;
import java.io.PrintWriter;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentSkipListSet;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client of the chaos test. See clientCommands in clients_linux_test.go. */
public class Client {
    static String bootstrap, name;
    static PrintWriter history;
    static volatile boolean producing = true, running = true;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        name = args[1];
        history = new PrintWriter(args[2]);
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var threads = List.of(new Thread(Client::produce), new Thread(Client::read), new Thread(Client::copy));
        threads.forEach(Thread::start);
        System.in.read();
        producing = false;
        System.in.transferTo(OutputStream.nullOutputStream());
        running = false;
        for (var thread : threads) {
            thread.join();
        }
        history.close();
    }

    static long now() {
        var t = Instant.now();
        return t.getEpochSecond() * 1_000_000_000L + t.getNano();
    }

    static synchronized void record(String kind, long from, boolean ok, int partition, long offset, String value) {
        history.println("{\"kind\":\"" + kind + "\",\"client\":\"" + name + "\",\"from\":" + from + ",\"to\":" + now()
            + ",\"result\":\"" + (ok ? "ok" : "") + "\",\"group\":\"" + name + "-readers\",\"topic\":\"" + name + "-in\",\"partition\":"
            + partition + ",\"offset\":" + offset + ",\"value\":\"" + value + "\"}");
    }

    static Map<String, Object> config(Map<String, Object> own) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "request.timeout.ms", 4000,
            "socket.connection.setup.timeout.ms", 2000, "socket.connection.setup.timeout.max.ms", 2000));
        if (System.getenv("CHAOS_CA") != null) {
            config.putAll(Map.of("security.protocol", "SASL_SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", System.getenv("CHAOS_CA"),
                "sasl.mechanism", "SCRAM-SHA-512", "sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required username=client password=\"client-secret\";"));
        }
        config.putAll(own);
        return config;
    }

    static KafkaProducer<String, String> producer(Map<String, Object> own) {
        return new KafkaProducer<>(config(own), new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer(Map<String, Object> own) {
        var config = config(own);
        config.putAll(Map.of("enable.auto.commit", false, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    static void pause(long millis) {
        try {
            Thread.sleep(millis);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    static void produce() {
        var producer = producer(Map.of("delivery.timeout.ms", Integer.MAX_VALUE, "max.block.ms", Integer.MAX_VALUE));
        var pending = new ConcurrentSkipListSet<Integer>();
        for (int n = 0; producing; n++) {
            long from = now();
            int number = n, partition = n % 3;
            String value = name + "/" + n;
            pending.add(number);
            producer.send(new ProducerRecord<>(name + "-in", partition, null, value), (at, e) -> {
                if (e != null) {
                    System.err.println("produce: " + e);
                }
                record("send", from, e == null, partition, e == null ? at.offset() : 0, value);
                pending.remove(number);
            });
            pause(5);
        }
        for (int round = 1; running && !pending.isEmpty(); round++) {
            pause(100);
            if (round % 200 == 0) {
                reportOldest(pending);
            }
        }
        producer.close(Duration.ZERO);
        System.out.println("flushed");
    }

    /** Prints the oldest unacknowledged value of each partition. */
    static void reportOldest(Collection<Integer> pending) {
        var oldest = new TreeMap<Integer, String>();
        pending.forEach(n -> oldest.putIfAbsent(n % 3, "\"" + n % 3 + "\":\"" + name + "/" + n + "\""));
        System.out.println("waiting {" + String.join(",", oldest.values()) + "}");
    }

    /**
     * Starts a new consumer after a race in Kafka 4.4's client: its background thread can invalidate
     * a position while poll advances it. The same consumer could skip the records of that poll.
     */
    static void read() {
        while (running) {
            try {
                readUntilError();
            } catch (IllegalStateException e) {
                if (!"Cannot set a new position without a valid current position".equals(e.getMessage())) {
                    throw e;
                }
                System.err.println("restarting the reader: " + e);
            }
        }
    }

    static void readUntilError() {
        Map<TopicPartition, OffsetAndMetadata> uncommitted = new HashMap<>();
        try (var consumer = consumer(Map.of("group.id", name + "-readers", "group.protocol", "consumer"))) {
            consumer.subscribe(List.of(name + "-in"), new ConsumerRebalanceListener() {
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    uncommitted.keySet().removeAll(partitions);
                }

                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    partitions.forEach(p -> record("assign", now(), true, p.partition(), 0, ""));
                }
            });
            while (running) {
                for (var r : consumer.poll(Duration.ofSeconds(1))) {
                    record("read", now(), true, r.partition(), r.offset(), r.value());
                    uncommitted.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1));
                }
                long from = now();
                boolean committed = false;
                var offsets = Map.copyOf(uncommitted);
                try {
                    consumer.commitSync(offsets, Duration.ofSeconds(5));
                    committed = true;
                    uncommitted.clear();
                } catch (KafkaException e) {
                    System.err.println("commit: " + e);
                }
                for (var o : offsets.entrySet()) {
                    record("commit", from, committed, o.getKey().partition(), o.getValue().offset(), "");
                }
                pause(100);
            }
        }
    }

    static void copy() {
        String id = name + "-copier";
        while (running) {
            var producer = producer(Map.of("transactional.id", id, "transaction.timeout.ms", 20000, "max.block.ms", 30000));
            try (var consumer = consumer(Map.of("group.id", id, "group.instance.id", id, "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000))) {
                producer.initTransactions();
                consumer.subscribe(List.of(name + "-in"));
                copyUntilError(consumer, producer);
            } catch (KafkaException | IllegalStateException e) {
                System.err.println("restarting the copier: " + e + ", caused by " + e.getCause());
            } finally {
                producer.close(Duration.ZERO);
            }
        }
    }

    static void copyUntilError(KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer) {
        for (int n = 1; running; n++) {
            var records = consumer.poll(Duration.ofSeconds(1));
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            for (var r : records) {
                producer.send(new ProducerRecord<>(name + "-out", r.partition(), null, "copy of " + r.value()));
            }
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            if (n % 5 != 0) {
                producer.commitTransaction();
            } else {
                producer.flush();
                producer.abortTransaction();
                records.partitions().forEach(p -> consumer.seek(p, records.records(p).get(0).offset()));
            }
            pause(50);
        }
    }
}
