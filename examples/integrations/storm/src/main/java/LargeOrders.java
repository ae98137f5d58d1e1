import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.Properties;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.storm.Config;
import org.apache.storm.LocalCluster;
import org.apache.storm.kafka.bolt.KafkaBolt;
import org.apache.storm.kafka.spout.KafkaSpout;
import org.apache.storm.kafka.spout.KafkaSpoutConfig;
import org.apache.storm.topology.BasicOutputCollector;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseBasicBolt;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.Values;

/** Copies the orders with an amount of at least 100 to the topic large-orders, at least once. */
public class LargeOrders {
    static final String BROKERS = "localhost:9092";
    static final ObjectMapper JSON = new ObjectMapper();

    /** Passes on the large orders, in the fields that KafkaBolt reads. */
    static class Filter extends BaseBasicBolt {
        @Override
        public void execute(Tuple tuple, BasicOutputCollector collector) {
            String order = tuple.getStringByField("value");
            if (amount(order) >= 100) {
                collector.emit(new Values(tuple.getStringByField("key"), order));
            }
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("key", "message"));
        }
    }

    static long amount(String order) {
        try {
            return JSON.readTree(order).path("amount").asLong();
        } catch (JsonProcessingException e) {
            throw new IllegalArgumentException("an order is not JSON", e);
        }
    }

    public static void main(String[] args) throws Exception {
        KafkaSpoutConfig<String, String> source = KafkaSpoutConfig.builder(BROKERS, "orders")
                .setProp("group.id", "large-orders")
                .setProp("isolation.level", "read_committed")
                .setProcessingGuarantee(KafkaSpoutConfig.ProcessingGuarantee.AT_LEAST_ONCE)
                .setOffsetCommitPeriodMs(1000)
                .build();

        Properties producer = new Properties();
        producer.put("bootstrap.servers", BROKERS);
        producer.put("key.serializer", StringSerializer.class.getName());
        producer.put("value.serializer", StringSerializer.class.getName());
        KafkaBolt<String, String> sink = new KafkaBolt<String, String>()
                .withProducerProperties(producer)
                .withTopicSelector("large-orders");

        TopologyBuilder topology = new TopologyBuilder();
        topology.setSpout("orders", new KafkaSpout<>(source));
        topology.setBolt("filter", new Filter()).shuffleGrouping("orders");
        topology.setBolt("large-orders", sink).shuffleGrouping("filter");

        try (LocalCluster cluster = new LocalCluster()) {
            cluster.submitTopology("large-orders", new Config(), topology.createTopology());
            Thread.currentThread().join(); // run until the process is stopped
        }
    }
}
