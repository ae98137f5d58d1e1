import java.time.Duration;
import java.util.HexFormat;
import java.util.Properties;
import java.util.Random;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.*;
import org.apache.kafka.streams.test.TestRecord;

/**
 * Aggregates random records in windows with Kafka Streams. Prints each input record, followed by
 * the output and changelog records that it caused. The aggregator concatenates strings, so a result
 * shows the order of aggregation.
 *
 * <p>The stores have more than the minimum retention, because a session that is extended at its
 * exact limit would otherwise restart (ST-J2). Sessions that are emitted on close get only one extra
 * millisecond. With more, they could be extended after emission and be emitted again.
 */
public class Windows {
  static final Duration KEPT = Duration.ofMillis(100_000);

  public static void main(String[] args) {
    Random r = new Random(1);
    for (int n = 0; n < 120; n++) {
      int a = 1 + r.nextInt(12), b = 1 + r.nextInt(a), grace = r.nextInt(3) * r.nextInt(8);
      boolean last = r.nextInt(3) == 0;
      String kind = new String[] {"hopping", "hopping", "sliding", "session"}[n % 4];
      if (!kind.equals("hopping")) b = 0;
      System.out.printf("== %s %d %d grace %d %s%n", kind, a, b, grace, last ? "final" : "each");
      run(topology(kind, a, b, grace, last), r, 3 + r.nextInt(25));
    }
  }

  static Topology topology(String kind, int a, int b, int grace, boolean last) {
    StreamsBuilder builder = new StreamsBuilder();
    KGroupedStream<String, String> g = builder.stream("in", Consumed.with(Serdes.String(), Serdes.String())).groupByKey();
    EmitStrategy emit = last ? EmitStrategy.onWindowClose() : EmitStrategy.onWindowUpdate();
    Duration da = Duration.ofMillis(a), db = Duration.ofMillis(b), dg = Duration.ofMillis(grace);
    Aggregator<String, String, String> add = (k, v, x) -> x + v;
    Materialized<String, String, WindowStore<Bytes, byte[]>> windows =
        Materialized.<String, String, WindowStore<Bytes, byte[]>>as("s").withValueSerde(Serdes.String()).withRetention(KEPT);
    KTable<Windowed<String>, String> t = switch (kind) {
      case "hopping" -> g.windowedBy(TimeWindows.ofSizeAndGrace(da, dg).advanceBy(db)).emitStrategy(emit).aggregate(() -> "", add, windows);
      case "sliding" -> g.windowedBy(SlidingWindows.ofTimeDifferenceAndGrace(da, dg)).emitStrategy(emit).aggregate(() -> "", add, windows);
      default -> g.windowedBy(SessionWindows.ofInactivityGapAndGrace(da, dg)).emitStrategy(emit).aggregate(() -> "", add,
          (k, x, y) -> "(" + x + "+" + y + ")",
          Materialized.<String, String, SessionStore<Bytes, byte[]>>as("s").withValueSerde(Serdes.String())
              .withRetention(last ? da.plus(dg).plusMillis(1) : KEPT));
    };
    t.toStream().to("out");
    return builder.build();
  }

  static void run(Topology topology, Random r, int records) {
    Properties p = new Properties();
    p.put("application.id", "app");
    p.put("bootstrap.servers", "none:1");
    p.put("default.key.serde", Serdes.StringSerde.class);
    p.put("default.value.serde", Serdes.StringSerde.class);
    p.put("statestore.cache.max.bytes", "0");
    p.put("__emit.interval.ms.kstreams.windowed.aggregation__", "0");
    try (TopologyTestDriver d = new TopologyTestDriver(topology, p)) {
      TestInputTopic<String, String> in = d.createInputTopic("in", new StringSerializer(), new StringSerializer());
      long at = 0;
      for (int i = 0; i < records; i++) {
        at += r.nextInt(7);
        long ts = r.nextInt(3) == 0 ? Math.max(0, at - r.nextInt(15)) : at;
        String key = r.nextInt(4) == 0 ? "b" : "a", value = String.valueOf((char) ('a' + i));
        System.out.printf("in %s %s %d%n", key, value, ts);
        in.pipeInput(key, value, ts);
        show(d, "out");
        show(d, "app-s-changelog");
      }
    }
  }

  static void show(TopologyTestDriver d, String topic) {
    TestOutputTopic<byte[], byte[]> out = d.createOutputTopic(topic, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    for (TestRecord<byte[], byte[]> r : out.readRecordsToList()) {
      System.out.printf("%s %s %s %d%n", topic.equals("out") ? "out" : "log", HexFormat.of().formatHex(r.key()),
          r.value() == null ? "-" : "'" + new String(r.value()) + "'", r.timestamp());
    }
  }
}
