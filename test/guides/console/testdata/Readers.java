import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Reads the topic "orders" with the applications java-classic and java-streams, which are named after their group
 * protocols. The arguments are a bootstrap address and a state directory. It exits at the end of standard input.
 */
public class Readers {
    public static void main(String[] args) throws Exception {
        for (String protocol : List.of("classic", "streams")) {
            Properties p = new Properties();
            p.put("application.id", "java-" + protocol);
            p.put("group.protocol", protocol);
            p.put("bootstrap.servers", args[0]);
            p.put("state.dir", args[1]);
            p.put("commit.interval.ms", "100");
            p.put("default.key.serde", Serdes.StringSerde.class);
            p.put("default.value.serde", Serdes.StringSerde.class);
            StreamsBuilder builder = new StreamsBuilder();
            builder.stream("orders").foreach((key, value) -> {});
            new KafkaStreams(builder.build(), p).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }
}
