package streams

import (
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/state"
)

// diskFullEngine is an engine whose disk is temporarily full.
type diskFullEngine struct {
	state.Engine
	full int // number of writes that will fail
}

func (e *diskFullEngine) Apply(b *state.Batch) error {
	e.full--
	if e.full >= 0 {
		return state.ErrNoSpace
	}
	return e.Engine.Apply(b)
}

// TestDiskFull checks that the application waits while the state disk is full, logs the start and
// end of each outage, and then continues.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").GroupByKey().Count(Materialized("counts")).ToStream().To("out")
		s := newTestApp(t, b, 1, "in", "out")
		var logs []string
		s.config.Logger = logtest.To(func(msg string, _ error) { logs = append(logs, msg) })
		engine := &diskFullEngine{Engine: s.config.Engine}
		s.config.Engine = engine
		s.restart()
		logs = nil
		for range 2 {
			engine.full = 3
			s.send("in", 0, parseRecord("a=x@1"))
			s.processAll()
		}
		if n := latestValues(s.read("out"))["a"]; n != string(encodeInt64(2)) || len(logs) != 4 {
			t.Errorf("got count %q and logs %q", n, logs)
		}
	})
}
