import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

/** Copies the orders with an amount of at least 100 to the topic large-orders, at least once. */
public class LargeOrders {
    static final String BROKERS = "localhost:9092";

    public static void main(String[] args) throws Exception {
        SparkSession spark = SparkSession.builder()
                .appName("large-orders")
                .master("local[2]")
                .config("spark.driver.host", "localhost")
                .config("spark.ui.enabled", "false")
                .config("spark.log.level", "WARN")
                .getOrCreate();

        Dataset<Row> orders = spark.readStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", BROKERS)
                .option("kafka.isolation.level", "read_committed")
                .option("subscribe", "orders")
                .option("startingOffsets", "earliest")
                .load();

        orders.where("from_json(CAST(value AS STRING), 'id BIGINT, amount BIGINT').amount >= 100")
                .select("key", "value")
                .writeStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", BROKERS)
                .option("topic", "large-orders")
                .option("checkpointLocation", "checkpoints")
                .start()
                .awaitTermination();
    }
}
