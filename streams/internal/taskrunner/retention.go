package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// readerTime keeps a store from deleting expired entries that the joins and processors which read
// it (its readers) may still look up. The operator's clock must not wait for the readers: their
// input may be waiting for that clock, for example for a window to close, which would be a
// deadlock. So only the deletion waits. It emits nothing, so no input depends on it.
type readerTime struct {
	watermark    watermark
	lag          moldau.Timestamp  // by which the deletions trail the watermark
	deletionTime *moldau.Timestamp // see Clock.Retained; it is committed, so it never decreases
}

// deletionTimeEntry returns the name under which the offset metadata has Retained for the clock
// with the given name.
func deletionTimeEntry(clock string) string { return hashedEntry(deletionTimeEntryPrefix, clock) }

// openReaderTime gives c, which is committed under name, a readerTime if its operator has readers.
// The store always waits for the inputs in c.Readers, and for the sources in c.ActiveReaders unless
// they are idle.
func (t *Task) openReaderTime(c *Clock, name string) {
	entry := deletionTimeEntry(name)
	if len(c.Readers.Sources) == 0 && len(c.ActiveReaders) == 0 {
		delete(t.metadata, entry)
		return
	}
	if t.metadata[entry] == nil { // the store has not waited so far
		*t.metadataEntry(entry) = *c.now
	}
	c.readers = &readerTime{
		watermark:    watermark{time: moldau.NoTimestamp},
		lag:          c.lag,
		deletionTime: t.metadataEntry(entry),
	}
}

// SetReaderLag sets how far before their own timestamps the readers of the operator's store may
// read. The default is the lag of the clock, by which the operator's time trails its watermark,
// such as a grace period.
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
	return *c.readers.deletionTime
}

// advanceDeletionTime must be called when the clock or the watermark of its readers has changed.
func (c *Clock) advanceDeletionTime() {
	if r := c.readers; r != nil {
		*r.deletionTime = max(*r.deletionTime, min(*c.now, r.watermark.time-r.lag))
	}
}

// followActiveReaders limits the watermark of c's readers to that of the ActiveReaders that are not
// idle in s.
func (t *Task) followActiveReaders(c *Clock, s *progressSnapshot) {
	if c.readers == nil {
		return
	}
	c.readers.watermark.passIdleLookups(c.OperatorTime, s)
	lowest := maxTimestamp
	for _, p := range t.inputs {
		flow := p.source.Flow
		if !slices.Contains(c.ActiveReaders, flow) {
			continue
		}
		// The input topics of the source must be idle, and p must have no records left from them.
		isIdle := s.sourceWatermarks[flow].isIdle() && p.isQuiet(s)
		// With sorted input it may still hold records, and it follows the watermark of the table anyway.
		if !isIdle || t.worker.instance.plan.SortsInputs {
			lowest = min(lowest, p.currentWatermark())
		}
	}
	c.readers.watermark.limit = lowest
}
