package protobuf_test

import (
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/sr/srfake"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/protobuf"
)

func ExampleSerde() {
	server := srfake.New() // stands in for a real registry
	defer server.Close()
	client, err := registry.NewClient(registry.Config{URLs: []string{server.URL()}})
	if err != nil {
		log.Fatal(err)
	}
	values, err := protobuf.Serde[*durationpb.Duration](client)
	if err != nil {
		log.Fatal(err)
	}

	bound := serde.Bind(values, serde.Context{Topic: "orders"}) // a topology does this itself
	b, _ := bound.Append(nil, &durationpb.Duration{Seconds: 90})
	d, err := bound.Decode(b)
	fmt.Println(d.AsDuration(), err)
	// Output: 1m30s <nil>
}
