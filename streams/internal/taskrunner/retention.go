package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// readerTime holds back the deletions of a store until the joins and processors that read it have
// passed them. No watermark depends on it, so it can also wait for readers that wait for the store's
// operator.
type readerTime struct {
	watermark watermark
	lag       moldau.Timestamp  // by which the deletions trail the watermark
	retained  *moldau.Timestamp // see Clock.Retained; it is committed, so that it never decreases
}

// retainedEntry returns the name under which Retained is committed for the clock with the given name.
func retainedEntry(clock string) string { return shortEntry("&", clock) }

// openReaderTime gives c, which is committed under name, a readerTime if its operator has readers.
func (t *Task) openReaderTime(c *Clock, name string) {
	entry := retainedEntry(name)
	if len(c.Readers.Sources) == 0 && len(c.ActiveReaders) == 0 {
		delete(t.metadata, entry)
		return
	}
	if t.metadata[entry] == nil { // the store has not waited so far
		*t.metadataEntry(entry) = *c.now
	}
	c.readers = &readerTime{
		watermark: watermark{time: moldau.NoTimestamp},
		lag:       c.lag,
		retained:  t.metadataEntry(entry),
	}
}

// SetReaderLag sets how far before their own timestamps the readers of the operator's store may read.
// The default is the lag of the clock.
func (c *Clock) SetReaderLag(lag moldau.Timestamp) {
	if c.readers != nil {
		c.readers.lag = lag
	}
}

// connectReaders must run after the operators and the inputs have been opened.
func (t *Task) connectReaders(c *Clock) {
	if c.readers == nil {
		return
	}
	c.readers.watermark = t.newWatermark(c.Readers)
	if len(c.ActiveReaders) > 0 { // it is not known yet which of them are idle
		c.readers.watermark.limit = moldau.NoTimestamp
	}
}

// Retained returns the time by which the operator's store deletes what has expired. It is Now, or the
// watermark of the store's readers minus their lag if that is earlier.
func (c *Clock) Retained() moldau.Timestamp {
	if c.readers == nil {
		return *c.now
	}
	return *c.readers.retained
}

// advanceRetained must be called when the clock or the watermark of its readers has changed.
func (c *Clock) advanceRetained() {
	if r := c.readers; r != nil {
		*r.retained = max(*r.retained, min(*c.now, r.watermark.time-r.lag))
	}
}

// followActiveReaders limits the watermark of c's readers to that of the ActiveReaders that are not
// idle in s.
func (t *Task) followActiveReaders(c *Clock, s *progressSnapshot) {
	if c.readers == nil {
		return
	}
	lowest := maxTimestamp
	for _, p := range t.inputs {
		flow := p.source.Flow
		if !slices.Contains(c.ActiveReaders, flow) {
			continue
		}
		if !s.origins[flow].isIdle() || !p.isQuiet(s) {
			lowest = min(lowest, p.currentWatermark())
		}
	}
	c.readers.watermark.limit = lowest
}
