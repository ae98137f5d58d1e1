import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.formats.json.JsonDeserializationSchema;
import org.apache.flink.formats.json.JsonSerializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies the orders with an amount of at least 100 to the topic large-orders, exactly once. */
public class LargeOrders {
    static final String BROKERS = "localhost:9092";
    static final Path CHECKPOINTS = Path.of("checkpoints").toAbsolutePath();

    public static class Order {
        public long id;
        public long amount;
    }

    public static void main(String[] args) throws Exception {
        KafkaSource<Order> source = KafkaSource.<Order>builder()
                .setBootstrapServers(BROKERS)
                .setTopics("orders")
                .setGroupId("large-orders")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setProperty("isolation.level", "read_committed")
                .setValueOnlyDeserializer(new JsonDeserializationSchema<>(Order.class))
                .build();

        KafkaSink<Order> sink = KafkaSink.<Order>builder()
                .setBootstrapServers(BROKERS)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("large-orders")
                // Flink asks for an hour, and a broker allows 15 minutes by default.
                .setProperty("transaction.timeout.ms", "900000")
                .setRecordSerializer(KafkaRecordSerializationSchema.<Order>builder()
                        .setTopic("large-orders")
                        .setValueSerializationSchema(new JsonSerializationSchema<Order>())
                        .build())
                .build();

        StreamExecutionEnvironment env = StreamExecutionEnvironment.getExecutionEnvironment(configuration());
        env.fromSource(source, WatermarkStrategy.noWatermarks(), "orders")
                .uid("orders")
                .filter(order -> order.amount >= 100)
                .sinkTo(sink)
                .uid("large-orders");
        env.execute("large-orders");
    }

    /** Returns the settings that a Flink cluster would have in its config.yaml. */
    static Configuration configuration() throws IOException {
        Configuration config = new Configuration();
        config.setString("parallelism.default", "1");
        config.setString("rest.bind-address", "localhost");
        config.setString("execution.checkpointing.interval", "1 s");
        config.setString("execution.checkpointing.dir", CHECKPOINTS.toUri().toString());
        config.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        newestCheckpoint().ifPresent(path -> config.setString("execution.state-recovery.path", path.toString()));
        return config;
    }

    /** Finds the checkpoint to continue from. A Flink cluster with high availability does that itself. */
    static Optional<Path> newestCheckpoint() throws IOException {
        Files.createDirectories(CHECKPOINTS);
        try (Stream<Path> files = Files.walk(CHECKPOINTS)) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .max(Comparator.comparingLong(file -> file.toFile().lastModified()));
        }
    }
}
