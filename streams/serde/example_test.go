package serde_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"strconv"

	"github.com/moldau/moldau/streams/serde"
)

func Example() {
	b, _ := serde.Int64.Append(nil, 258) // the format of Kafka's LongSerializer
	fmt.Printf("%x\n", b)
	fmt.Println(serde.Int64.Decode(b))
	fmt.Println(serde.Int64.Decode([]byte("258")))
	// Output:
	// 0000000000000102
	// 258 <nil>
	// 0 int64 of 3 bytes, want 8
}

func ExampleJSON() {
	type order struct {
		Item string `json:"item"`
	}
	b, err := serde.JSON[order]().Append(nil, order{"lamp"})
	fmt.Println(string(b), err)
	// Output: {"item":"lamp"} <nil>
}

func ExampleText() {
	address, err := serde.Text[netip.Addr]().Decode([]byte("127.0.0.1"))
	fmt.Println(address.IsLoopback(), err)
	// Output: true <nil>
}

func ExampleKeepsOrder() {
	for _, s := range []serde.Serde[int64]{serde.Int64, serde.SortedInt64} {
		low, _ := s.Append(nil, -1)
		high, _ := s.Append(nil, 1)
		fmt.Println(serde.KeepsOrder(s), bytes.Compare(low, high))
	}
	// Output:
	// false 1
	// true -1
}

func ExampleOf() {
	decimal := serde.Of(
		func(dst []byte, n int) ([]byte, error) { return strconv.AppendInt(dst, int64(n), 10), nil },
		func(b []byte) (int, error) { return strconv.Atoi(string(b)) })
	fmt.Println(decimal.Decode([]byte("42")))
	// Output: 42 <nil>
}

// This serde states its format in a header, and rejects records with another one.
func ExampleOfContext() {
	plainText := serde.OfContext(
		func(c serde.Context, dst []byte, v string) ([]byte, error) {
			if c.Headers != nil { // state stores have no headers
				c.Headers.Set("content-type", []byte("text/plain"))
			}
			return append(dst, v...), nil
		},
		func(c serde.Context, b []byte) (string, error) {
			if kind, ok := c.Headers.Get("content-type"); ok && string(kind) != "text/plain" {
				return "", errors.New("topic " + c.Topic + " has a record of type " + string(kind))
			}
			return string(b), nil
		})

	// The streams library makes this call for each source, sink and store.
	var headers serde.Headers
	bound := serde.Bind(plainText, serde.Context{Topic: "notes", Headers: &headers})
	b, _ := bound.Append(nil, "hello")
	fmt.Printf("%s %s\n", b, headers)

	headers.Set("content-type", []byte("image/png"))
	_, err := bound.Decode(b)
	fmt.Println(err)
	// Output:
	// hello [{content-type text/plain}]
	// topic notes has a record of type image/png
}
