import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Runs two static members and restarts one. Prints whether it kept its partitions and how often the
 * other member was rebalanced. Then starts a third member with a duplicate instance ID and prints
 * which member is rejected.
 *
 * <p>Arguments: ADDRESS TOPIC GROUP PROTOCOL
 */
public class StaticMembers {
    static int disturbed;

    public static void main(String[] args) throws Exception {
        var stays = consumer(args, "stays");
        var leaves = consumer(args, "leaves");
        settle(stays, leaves);
        Set<TopicPartition> had = leaves.assignment();
        disturbed = 0;
        leaves.close();
        poll(stays, 1000);
        leaves = consumer(args, "leaves");
        settle(stays, leaves);
        System.out.println(leaves.assignment().equals(had) ? "assignment unchanged" : "assignment changed from " + had + " to " + leaves.assignment());
        poll(stays, 1000);
        System.out.println("rebalances of the other member: " + disturbed);
        var again = consumer(args, "leaves");
        for (long end = System.nanoTime() + 60_000_000_000L; System.nanoTime() < end;) {
            if (refused("the new member", again) || refused("the old member", leaves)) {
                return;
            }
        }
        throw new IllegalStateException("neither member was rejected");
    }

    static boolean refused(String who, KafkaConsumer<byte[], byte[]> c) {
        try {
            c.poll(Duration.ofMillis(100));
            c.commitSync();
            return false;
        } catch (CommitFailedException e) {
            return false; // the heartbeat thread was fenced first, which the next poll reports
        } catch (KafkaException e) {
            System.out.println(who + " failed with " + e.getClass().getSimpleName());
            return true;
        }
    }

    static KafkaConsumer<byte[], byte[]> consumer(String[] args, String instance) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", args[0], "group.id", args[2], "group.protocol", args[3],
            "group.instance.id", instance, "auto.offset.reset", "earliest"));
        if (args[3].equals("classic")) {
            config.put("heartbeat.interval.ms", 200);
        }
        var c = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        c.subscribe(List.of(args[1]), new ConsumerRebalanceListener() {
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                if (instance.equals("stays")) {
                    disturbed++;
                }
            }
        });
        return c;
    }

    static void poll(KafkaConsumer<byte[], byte[]> c, long ms) {
        for (long end = System.nanoTime() + ms * 1_000_000; System.nanoTime() < end;) {
            c.poll(Duration.ofMillis(50));
        }
    }

    /** Polls until each member has two of the four partitions. */
    static void settle(KafkaConsumer<byte[], byte[]> a, KafkaConsumer<byte[], byte[]> b) {
        for (long end = System.nanoTime() + 60_000_000_000L; a.assignment().size() != 2 || b.assignment().size() != 2;) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("no peace: " + a.assignment() + " and " + b.assignment());
            }
            a.poll(Duration.ofMillis(50));
            b.poll(Duration.ofMillis(50));
        }
    }
}
