package moldautest_test

import (
	"context"
	"fmt"
	"log"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
)

// A test calls Start instead of New and Close.
func ExampleNew() {
	cluster, err := moldautest.New(moldautest.Topics(1, "greetings"))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	// Any Kafka client works.
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addrs()...), kgo.ConsumeTopics("greetings"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "greetings", Value: []byte("hello")}).FirstErr(); err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(client.PollFetches(ctx).Records()[0].Value))
	// Output: hello
}

func ExampleStart() {
	_ = func(t *testing.T) { // func TestFailover(t *testing.T)
		cluster := moldautest.Start(t, moldautest.Brokers(3), moldautest.Topics(1, "orders"))
		cluster.Produce(t, &kgo.Record{Topic: "orders", Value: []byte("lamp")})

		cluster.Kill(t, cluster.Leader(t, "orders", 0))
		if got := cluster.Consume(t, "orders", 1)[0]; string(got.Value) != "lamp" {
			t.Errorf("read %q after a failover", got.Value)
		}
	}
}
