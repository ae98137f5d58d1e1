package run

import "github.com/moldau/moldau"

// Clock is the time of an operator, such as up to when its windows are closed: that of its latest record, less a lag, and no more than the task's
// watermark allows. It is committed with the offsets, so that whoever has the task next goes on with it. (S-5, S-6)
type Clock struct {
	order     int // of the operator
	node      string
	lag       moldau.Timestamp
	high      *moldau.Timestamp // what it would be without a watermark
	limit     moldau.Timestamp  // what the watermark allows
	onAdvance func() error      // nil where nothing waits for time
}

// Clock makes that of an operator, under a name of its own. What feeds another has the lower order.
func (t *Task) Clock(order int, node, name string, lag moldau.Timestamp) *Clock {
	return t.addClock(&Clock{order: order, node: node, lag: lag, high: t.metadataEntry(name)})
}

// TaskClock goes by all records of the task.
func (t *Task) TaskClock(order int, node string) *Clock {
	return t.addClock(&Clock{order: order, node: node, high: &t.StreamTime})
}

func (t *Task) addClock(c *Clock) *Clock {
	c.limit = t.watermark - c.lag
	t.clocks = append(t.clocks, c)
	return c
}

// metadataEntry is what is committed under a name with the offsets.
func (t *Task) metadataEntry(name string) *moldau.Timestamp {
	if t.metadata[name] == nil {
		at := moldau.NoTimestamp
		t.metadata[name] = &at
	}
	return t.metadata[name]
}

// Now is the time. It never goes back.
func (c *Clock) Now() moldau.Timestamp { return max(min(*c.high, c.limit), moldau.NoTimestamp) }

// Observe is told the time of a record, and tells what the time is then.
func (c *Clock) Observe(at moldau.Timestamp) moldau.Timestamp {
	*c.high = max(*c.high, at-c.lag)
	return c.Now()
}

// OnAdvance has f called when time goes on without a record.
func (c *Clock) OnAdvance(f func() error) { c.onAdvance = f }
