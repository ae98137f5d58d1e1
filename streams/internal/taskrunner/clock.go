package taskrunner

import "github.com/moldau/moldau"

// Clock is an operator's event time, which for example decides which windows are closed. It is the
// highest record timestamp minus a lag, capped by the task's watermark. It is committed in the
// offset metadata, so that the task's next owner resumes from the same time (S-5, S-6).
type Clock struct {
	order     int // topological position of the operator
	node      string
	lag       moldau.Timestamp
	high      *moldau.Timestamp // the time before the watermark is applied
	limit     moldau.Timestamp  // the task's watermark minus lag
	onAdvance func() error      // nil if the operator has no time-driven work
}

// Clock creates an operator's clock, which is committed under name. An upstream operator must have
// a lower order than a downstream one.
func (t *Task) Clock(order int, node, name string, lag moldau.Timestamp) *Clock {
	return t.addClock(&Clock{order: order, node: node, lag: lag, high: t.metadataEntry(name)})
}

// TaskClock creates a clock that follows the task's stream time.
func (t *Task) TaskClock(order int, node string) *Clock {
	return t.addClock(&Clock{order: order, node: node, high: &t.StreamTime})
}

func (t *Task) addClock(c *Clock) *Clock {
	c.limit = t.watermark - c.lag
	t.clocks = append(t.clocks, c)
	return c
}

// metadataEntry returns the value that is committed under name in the offset metadata, and creates
// it if necessary.
func (t *Task) metadataEntry(name string) *moldau.Timestamp {
	if t.metadata[name] == nil {
		at := moldau.NoTimestamp
		t.metadata[name] = &at
	}
	return t.metadata[name]
}

// Now returns the operator's time. It never decreases.
func (c *Clock) Now() moldau.Timestamp { return max(min(*c.high, c.limit), moldau.NoTimestamp) }

// Observe advances the clock for a record with timestamp at and returns the new time.
func (c *Clock) Observe(at moldau.Timestamp) moldau.Timestamp {
	*c.high = max(*c.high, at-c.lag)
	return c.Now()
}

// OnAdvance registers f to be called when the watermark, rather than a record, advances the clock.
func (c *Clock) OnAdvance(f func() error) { c.onAdvance = f }
