package protobuf_test

import (
	"fmt"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/moldau/moldau/streams/serde/protobuf"
)

func ExampleSerde() {
	durations := protobuf.Serde[*durationpb.Duration]()
	b, _ := durations.Append(nil, &durationpb.Duration{Seconds: 90})
	d, err := durations.Decode(b)
	fmt.Println(d.AsDuration(), err)
	// Output: 1m30s <nil>
}
