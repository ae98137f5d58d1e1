package streams

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/run"
)

// hookProcessor does as it is told at the beginning and at the end of a task.
type hookProcessor struct {
	init, close func(*hookProcessor) error
	seen        chan struct{} // gets something for each record
	context     *ProcessorContext[string, string]
	store       *KeyValueHandle[string, int64]
}

func (p *hookProcessor) Init(c *ProcessorContext[string, string]) error {
	p.context, p.store = c, seenStore.Open(c)
	return p.init(p)
}

func (p *hookProcessor) Process(c *ProcessorContext[string, string], r Record[string, string]) error {
	c.Forward(r)
	p.seen <- struct{}{}
	return nil
}

func (p *hookProcessor) Close() error { return p.close(p) }

// TestProcessorInitAndCloseFailures (S-83): a processor that panics in Init or Close, or that sends on or stores something in Close, which no commit would
// have, ends the application with an error that names it.
func TestProcessorInitAndCloseFailures(t *testing.T) {
	t.Parallel()
	succeed := func(*hookProcessor) error { return nil }
	doPanic := func(*hookProcessor) error { panic("ouch") }
	const ended = "the task of this processor has ended"
	for name, c := range map[string]struct {
		init, close func(*hookProcessor) error
		want        string // that the application ends with
	}{
		"panics in Init":  {doPanic, succeed, "panic: ouch"},
		"panics in Close": {succeed, doPanic, "panic: ouch"},
		"sends on in Close": {succeed, func(p *hookProcessor) error {
			p.context.Forward(Record[string, string]{Key: "late"})
			return nil
		}, ended},
		"stores in Close": {succeed, func(p *hookProcessor) error { return p.store.Put("late", 1) }, ended},
		"fails in Close":  {succeed, func(*hookProcessor) error { return errors.New("what it had open does not close") }, ""},
	} {
		for when, end := range map[string]func(*testApp, <-chan struct{}) error{
			"when the task is given up": func(s *testApp, _ <-chan struct{}) error {
				return errors.Join(s.app.RunUntilIdle(s.now), s.app.Rebalance(s.now))
			},
			"when a commit fails": func(s *testApp, _ <-chan struct{}) error {
				s.cluster.Fail = func(request string, _ bool) error {
					if request != "EndTxn" {
						return nil
					}
					s.cluster.Fail = nil
					return cluster.ErrorFor(moldau.InvalidProducerEpoch, "%s", request)
				}
				return s.app.RunUntilIdle(s.now)
			},
			"when the application is stopped": func(s *testApp, seen <-chan struct{}) error {
				s.kill()
				config := s.config
				config.Workers, config.SessionTimeout, config.RebalanceTimeout, config.InstanceID = 1, time.Hour, time.Second, "running"
				ctx, stop := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() { done <- run.New(s.cluster, s.plan, config).Run(ctx) }() // ends with ctx
				select {
				case <-seen:
					stop()
					return <-done
				case err := <-done:
					stop()
					return err
				}
			},
		} {
			b := NewBuilder()
			records := make(chan struct{}, 10)
			supply := func() Processor[string, string, string, string] {
				return &hookProcessor{init: c.init, close: c.close, seen: records}
			}
			Process(stringSource(b, "in"), supply, WithStores(seenStore), Named("the-hapless")).To("out")
			s := newTestApp(t, b, 1, "in", "out")
			s.send("in", 0, parseRecord("a=x@1"))
			err := end(s, records)
			if c.want == "" && err == nil {
				continue
			}
			if err == nil || c.want == "" || !strings.Contains(err.Error(), "task 0_0, the-hapless: ") || !strings.Contains(err.Error(), c.want) {
				t.Errorf("a processor that %s, %s: %v", name, when, err)
			}
		}
	}
}
