package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/streams/serde"
)

func TestProcessorStateNeedsPartitionedInput(t *testing.T) {
	t.Parallel()
	ignore := ProcessorFunc(func(*stringContext, Record[string, string]) error { return nil })
	valueOf := func(_, v string) string { return v }
	store := WithStores(NewKeyValueStore("rows", serde.String, serde.String))
	timers := WithStores(NewTimers("deadlines", serde.String))
	for name, displace := range map[string]func(stringStream) stringStream{
		"SelectKey":   func(s stringStream) stringStream { return SelectKey(s, valueOf) },
		"Deduplicate": func(s stringStream) stringStream { return Deduplicate(s, valueOf, time.Hour, Grace(0)) },
		"Process":     func(s stringStream) stringStream { return Process(s, ignore) },
	} {
		for use, c := range map[string]struct {
			add       func(stringStream)
			isRefused bool
		}{
			"store":         {add: func(s stringStream) { ProcessValues(s, ignore, store) }, isRefused: true},
			"timers":        {add: func(s stringStream) { Process(s, ignore, timers) }, isRefused: true},
			"no state":      {add: func(s stringStream) { Process(s, ignore) }},
			"repartitioned": {add: func(s stringStream) { Process(s.Repartition(), ignore, store) }},
			"local":         {add: func(s stringStream) { Process(s, ignore, store, SkipKeyCheck()) }},
		} {
			b := NewBuilder().RepartitionInputs()
			c.add(displace(stringSource(b, "in")))
			_, err := b.Build()
			namesRemedy := strings.Contains(fmt.Sprint(err), "call Repartition before the processor")
			if (err != nil) != c.isRefused || namesRemedy != c.isRefused {
				t.Errorf("%s, %s: got error %v", name, use, err)
			}
		}
	}
}

func TestTopicsThatMeetInAProcessorAreChecked(t *testing.T) {
	t.Parallel()
	for name, meet := range map[string]func(a, b stringStream){
		"merge":        func(a, b stringStream) { findPairs(a.Merge(b)) },
		"shared store": func(a, b stringStream) { findPairs(a, b) },
	} {
		t.Run(name, func(t *testing.T) {
			b := NewBuilder()
			meet(stringSource(b, "a"), stringSource(b, "b"))
			s := newKeyApp(t, b)
			s.fill("a", plainName, hashedBy(partitioning.Murmur2, keyPartitions))
			s.fill("b", plainName, hashedBy(partitioning.CRC32, keyPartitions))
			s.expectOutcome("CRC32")

			s.cluster.Grow("b", 1)
			if err := s.upgrade(b); !strings.Contains(fmt.Sprint(err), "send one of them through Repartition") {
				t.Errorf("got error %v", err)
			}
		})
	}
}
