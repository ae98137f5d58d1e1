package avro_test

import (
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
)

func ExampleSerde() {
	server := srfake.New() // stands in for a real registry
	defer server.Close()
	client, err := registry.NewClient(registry.Config{URLs: []string{server.URL()}})
	if err != nil {
		log.Fatal(err)
	}
	type Order struct {
		Item string `avro:"item"`
	}
	values, err := avro.Serde[Order](client,
		`{"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}`)
	if err != nil {
		log.Fatal(err)
	}

	bound := serde.Bind(values, serde.Context{Topic: "orders"}) // a topology does this itself
	b, _ := bound.Append(nil, Order{Item: "lamp"})
	fmt.Printf("%q\n", b)
	fmt.Println(bound.Decode(b))
	// Output:
	// "\x00\x00\x00\x00\x01\blamp"
	// {lamp} <nil>
}
