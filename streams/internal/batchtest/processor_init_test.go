package batchtest

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// initializedProcessor is a valueProcessor with an Init method.
type initializedProcessor struct {
	valueProcessor
	init func(*valueContext) error
}

func (p initializedProcessor) Init(c *valueContext) error { return p.init(c) }

// countInInit adds a processor to s whose Init adds the number of its rows in t to count.
func countInInit[K any](s valueStream, t streams.Table[K, int64], count *int) valueStream {
	scan := func(c *valueContext) error {
		for _, err := range t.Open(c).All() {
			if err != nil {
				return err
			}
			*count++
		}
		return nil
	}
	supplier := func() streams.Processor[string, int64, string, int64] {
		return initializedProcessor{valueProcessor: forwardValue, init: scan}
	}
	return streams.ProcessValues(s, supplier, streams.WithStores(t))
}

// A task opens its operators source by source, so here it reaches the processor before the table.
func TestInitReadsATableOfALaterSource(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(s, updates valueStream, count *int) valueStream{
		"suppressed": func(s, updates valueStream, count *int) valueStream {
			return countInInit(s, updates.ToTable().Suppress(time.Millisecond), count)
		},
		"windows": func(s, updates valueStream, count *int) valueStream {
			return countInInit(s,
				streams.CountWindows(updates.GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0))), count)
		},
		"sessions": func(s, updates valueStream, count *int) valueStream {
			return countInInit(s,
				streams.ReduceSessions(updates.GroupByKey(), streams.Session(time.Hour, streams.Grace(0)), sum), count)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			count := 0
			r, _ := in.start(t, &generatedStream{Stream: read(in.stream().Stream, in.stream().Stream, &count)})
			r.sendAt("in1", "a", 1000)
			r.sendAt("in1", "a", 2000)
			r.settle()
			if name == "suppressed" { // it shows only the rows that it has emitted
				r.runToEndOfInput()
				count = 0
			}
			r.settle()
			for _, i := range r.instances {
				i.restart()
			}
			r.settle()
			if count != 1 {
				t.Errorf("Init has found %d rows, want 1", count)
			}
		})
	}
}
