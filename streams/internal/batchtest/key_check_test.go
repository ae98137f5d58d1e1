package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// TestKeyInTwoPartitions has a key that an added partition could have moved. Its records still do not meet.
func TestKeyInTwoPartitions(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(textSource(b, "in"), textSource(b, "other").ToTable(), concat).To("out")
	r := newTextRun(t, 2)
	r.start(1, build(t, b).Plan(), textConfig())
	r.put("other", 0, minute(0), "a")
	r.put("in", 1, minute(1), "a")
	i := r.instances[0]
	err := i.runner.RunUntilIdle(i.now())
	if !strings.Contains(fmt.Sprint(err), "topic in is not partitioned as declared") {
		t.Errorf("got the error %v", err)
	}
}

// TestShortWindowedKeyIsMisplaced has a time-windowed key that is shorter than the window of a
// session key. It is encoded as declared, so the error must not blame its encoding.
func TestShortWindowedKeyIsMisplaced(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	keys := streams.TimeWindowedSerde(serde.String, streams.Tumbling(time.Minute))
	in := streams.Source(b, "in", keys, serde.String)
	other := streams.Source(b, "other", keys, serde.String)
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(in, other.ToTable(), concat).To("out")
	r := newTextRun(t, 2)
	r.start(1, build(t, b).Plan(), textConfig())
	keyInFirstWindow := "a" + strings.Repeat("\x00", 8)
	r.put("in", 0, minute(0), keyInFirstWindow)
	r.put("in", 1, minute(0), keyInFirstWindow)
	i := r.instances[0]
	message := fmt.Sprint(i.runner.RunUntilIdle(i.now()))
	if !strings.Contains(message, "not partitioned as declared") || strings.Contains(message, "producer encodes") {
		t.Errorf("got the error %s", message)
	}
}
