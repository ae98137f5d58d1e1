import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.Joined;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.TableJoined;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.WindowedSerdes;

/**
 * The Kafka Streams equivalent of app/main.go. Runs until it receives a signal.
 *
 * <p>Arguments: ADDRESS NAME TOPOLOGY DIRECTORY THREADS CACHE. With 0 threads, nothing is tuned.
 */
public class App {
    static final Serde<String> STRINGS = Serdes.String();

    public static void main(String[] args) {
        var config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", args[1]);
        config.put("state.dir", args[3]);
        config.put("processing.guarantee", "exactly_once_v2");
        if (!args[4].equals("0")) {
            config.put("num.stream.threads", args[4]);
            config.put("statestore.cache.max.bytes", args[5]);
            config.put("producer.batch.size", 256 << 10);
            config.put("consumer.max.poll.records", 10_000);
            config.put("topology.optimization", "reuse.ktable.source.topics");
        }
        if (args[2].equals("pipeline-standby")) {
            config.put("num.standby.replicas", 1);
        }
        config.put("default.key.serde", STRINGS.getClass());
        config.put("default.value.serde", STRINGS.getClass());
        var builder = new StreamsBuilder();
        build(builder, args[2], args[1] + ".in", args[1] + ".with", args[1] + ".out");
        var streams = new KafkaStreams(builder.build(config), config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }

    static void build(StreamsBuilder b, String topology, String in, String with, String out) {
        switch (topology) {
            case "count" -> words(b, in).count(Materialized.as("counts")).toStream().to(out, Produced.with(STRINGS, Serdes.Long()));
            case "windows" -> words(b, in).windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofHours(1)))
                .count(Materialized.as("counts")).toStream()
                .to(out, Produced.with(WindowedSerdes.timeWindowedSerdeFrom(String.class, 60_000), Serdes.Long()));
            case "table-join" -> {
                var users = b.table(with, Consumed.with(STRINGS, STRINGS), Materialized.as("users"));
                b.stream(in, Consumed.with(STRINGS, STRINGS)).join(users, (view, user) -> view + " " + user, Joined.with(STRINGS, STRINGS, STRINGS))
                    .to(out, Produced.with(STRINGS, STRINGS));
            }
            case "stream-join" -> {
                var payments = b.stream(with, Consumed.with(STRINGS, STRINGS));
                b.stream(in, Consumed.with(STRINGS, STRINGS))
                    .join(payments, (order, payment) -> order + " " + payment, JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofSeconds(5)),
                        StreamJoined.with(STRINGS, STRINGS, STRINGS))
                    .to(out, Produced.with(STRINGS, STRINGS));
            }
            case "foreign-key" -> {
                KTable<String, String> orders = b.table(in, Consumed.with(STRINGS, STRINGS), Materialized.as("orders"));
                KTable<String, String> customers = b.table(with, Consumed.with(STRINGS, STRINGS), Materialized.as("customers"));
                orders.join(customers, order -> order.substring(0, order.indexOf(' ')), (order, customer) -> order + " " + customer, TableJoined.as("join"))
                    .toStream().to(out, Produced.with(STRINGS, STRINGS));
            }
            case "pipeline", "pipeline-standby" -> {
                var records = b.stream(in, Consumed.with(STRINGS, STRINGS));
                for (int i = 0; i < 3; i++) {
                    records = records.selectKey((key, value) -> Integer.toString((7 * Integer.parseInt(key) + 1) % 1000)).repartition();
                }
                var rows = b.table(with, Consumed.with(STRINGS, STRINGS), Materialized.as("rows"));
                records.join(rows, (value, row) -> value).to(out);
            }
            default -> throw new IllegalArgumentException("there is no topology " + topology);
        }
    }

    static KGroupedStream<String, String> words(StreamsBuilder b, String topic) {
        return b.stream(topic, Consumed.with(STRINGS, STRINGS)).flatMapValues(line -> Arrays.asList(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with(STRINGS, STRINGS));
    }
}
