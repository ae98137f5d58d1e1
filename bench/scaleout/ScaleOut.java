import java.util.Properties;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * One instance of the application of the scaleout benchmark: ScaleOut ADDRESS NAME KEYS STATE_DIR.
 *
 * <p>It has a stateful task for each partition of NAME-ticks, and a stateless one for each of
 * NAME-idle. Five times per second it prints "status TASKS DELAY": its stateful tasks that have
 * processed a record, and the longest wait of a record since the previous line, in milliseconds.
 */
public class ScaleOut {
    static final AtomicInteger tasks = new AtomicInteger();
    static final AtomicLong delayMillis = new AtomicLong();

    /** Fills its store when it gets the first record, and then updates one key per record. */
    static class Updater implements Processor<byte[], byte[], Void, Void> {
        final int keys;
        KeyValueStore<Integer, Long> store;
        boolean isCounted;

        Updater(int keys) {
            this.keys = keys;
        }

        @Override
        public void init(ProcessorContext<Void, Void> context) {
            store = context.getStateStore("state");
        }

        @Override
        public void process(Record<byte[], byte[]> record) {
            if (store.get(keys - 1) == null) {
                for (int key = 0; key < keys; key++) {
                    store.put(key, 0L);
                }
            }
            store.put((int) (record.timestamp() % keys), record.timestamp());
            delayMillis.accumulateAndGet(System.currentTimeMillis() - record.timestamp(), Math::max);
            if (!isCounted) {
                isCounted = true;
                tasks.incrementAndGet();
            }
        }

        @Override
        public void close() {
            if (isCounted) {
                isCounted = false;
                tasks.decrementAndGet();
            }
        }
    }

    public static void main(String[] args) throws Exception {
        String name = args[1];
        int keys = Integer.parseInt(args[2]);
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", name);
        config.put("group.protocol", "streams");
        config.put("state.dir", args[3]);

        StreamsBuilder builder = new StreamsBuilder();
        Consumed<byte[], byte[]> bytes = Consumed.with(Serdes.ByteArray(), Serdes.ByteArray());
        builder.addStateStore(
                Stores.keyValueStoreBuilder(Stores.inMemoryKeyValueStore("state"), Serdes.Integer(), Serdes.Long()));
        builder.stream(name + "-ticks", bytes).process(() -> new Updater(keys), "state");
        builder.stream(name + "-idle", bytes).foreach((key, value) -> {});
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.start();
        while (streams.state() != KafkaStreams.State.ERROR) {
            Thread.sleep(200);
            System.out.println("status " + tasks.get() + " " + delayMillis.getAndSet(0));
        }
        System.exit(1);
    }
}
