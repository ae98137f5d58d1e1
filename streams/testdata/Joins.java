import java.time.Duration;
import java.util.HexFormat;
import java.util.Properties;
import java.util.Random;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.test.TestRecord;

/**
 * Joins random records of two topics with Kafka Streams. Prints each input record, followed by the
 * output that it caused.
 *
 * <p>Stream-stream joins get their records in timestamp order, because Kafka Streams may emit an
 * out-of-order record first as unmatched and then as matched (ST-J4, ST-J6). Their last record advances
 * stream time far enough to close all windows.
 */
public class Joins {
  public static void main(String[] args) {
    Random r = new Random(2);
    String[] kinds = {"table inner", "table left", "stream inner", "stream left", "stream outer"};
    for (int n = 0; n < 100; n++) {
      int before = r.nextInt(8), after = r.nextInt(8), grace = r.nextInt(2) * r.nextInt(6);
      // With zero retention, even records with equal timestamps would not match.
      if (before + after + grace == 0) after = 1;
      String kind = kinds[n % kinds.length];
      if (kind.startsWith("table")) before = after = grace = 0;
      System.out.printf("== %s %d %d grace %d%n", kind, before, after, grace);
      run(topology(kind, before, after, grace), r, 3 + r.nextInt(25), kind.startsWith("stream"));
    }
  }

  static Topology topology(String kind, int before, int after, int grace) {
    StreamsBuilder b = new StreamsBuilder();
    Consumed<String, String> strings = Consumed.with(Serdes.String(), Serdes.String());
    KStream<String, String> left = b.stream("left", strings);
    ValueJoiner<String, String, String> both = (x, y) -> x + "+" + y;
    if (kind.startsWith("table")) {
      KTable<String, String> right = b.table("right", strings);
      (kind.equals("table inner") ? left.join(right, both) : left.leftJoin(right, both)).to("out");
      return b.build();
    }
    KStream<String, String> right = b.stream("right", strings);
    JoinWindows w = JoinWindows.ofTimeDifferenceAndGrace(Duration.ZERO, Duration.ofMillis(grace)).before(Duration.ofMillis(before))
        .after(Duration.ofMillis(after));
    StreamJoined<String, String, String> with = StreamJoined.with(Serdes.String(), Serdes.String(), Serdes.String());
    (switch (kind) {
      case "stream inner" -> left.join(right, both, w, with);
      case "stream left" -> left.leftJoin(right, both, w, with);
      default -> left.outerJoin(right, both, w, with);
    }).to("out");
    return b.build();
  }

  static void run(Topology topology, Random r, int records, boolean ordered) {
    Properties p = new Properties();
    p.put("application.id", "app");
    p.put("bootstrap.servers", "none:1");
    p.put("default.key.serde", Serdes.StringSerde.class);
    p.put("default.value.serde", Serdes.StringSerde.class);
    p.put("statestore.cache.max.bytes", "0");
    p.put("__emit.interval.ms.kstreams.outer.join.spurious.results.fix__", "0");
    try (TopologyTestDriver d = new TopologyTestDriver(topology, p)) {
      long at = 0;
      for (int i = 0; i < records; i++) {
        at += r.nextInt(5);
        long ts = !ordered && r.nextInt(4) == 0 ? Math.max(0, at - r.nextInt(10)) : at;
        if (ordered && i == records - 1) ts = 10_000;
        String topic = r.nextBoolean() ? "left" : "right";
        String key = ts == 10_000 ? "z" : r.nextInt(12) == 0 ? null : r.nextInt(3) == 0 ? "b" : "a", value = ts != 10_000 && r.nextInt(10) == 0 ? null : String.valueOf((char) ('a' + i));
        System.out.printf("in %s %s %s %d%n", topic, key == null ? "-" : key, value == null ? "-" : value, ts);
        d.createInputTopic(topic, new StringSerializer(), new StringSerializer()).pipeInput(key, value, ts);
        TestOutputTopic<byte[], byte[]> out = d.createOutputTopic("out", new ByteArrayDeserializer(), new ByteArrayDeserializer());
        for (TestRecord<byte[], byte[]> one : out.readRecordsToList()) {
          System.out.printf("out %s '%s' %d%n", one.key() == null ? "-" : HexFormat.of().formatHex(one.key()), new String(one.value()), one.timestamp());
        }
      }
    }
  }
}
