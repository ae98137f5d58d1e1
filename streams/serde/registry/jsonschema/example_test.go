package jsonschema_test

import (
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/jsonschema"
)

func ExampleSerde() {
	server := srfake.New() // stands in for a real registry
	defer server.Close()
	client, err := registry.NewClient(registry.Config{URLs: []string{server.URL()}})
	if err != nil {
		log.Fatal(err)
	}
	type Order struct {
		Quantity int `json:"quantity"`
	}
	values, err := jsonschema.Serde[Order](client, `{"type": "object", "properties": {"quantity": {"minimum": 1}}}`)
	if err != nil {
		log.Fatal(err)
	}

	bound := serde.Bind(values, serde.Context{Topic: "orders"}) // a topology does this itself
	b, _ := bound.Append(nil, Order{Quantity: 2})
	fmt.Printf("%q\n", b)
	_, err = bound.Append(nil, Order{Quantity: 0})
	fmt.Println("rejected:", err != nil)
	// Output:
	// "\x00\x00\x00\x00\x01{\"quantity\":2}"
	// rejected: true
}
