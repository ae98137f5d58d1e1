package taskrunner

import "github.com/moldau/moldau"

// Retiming records whether a processor forwards records with earlier timestamps than those of its
// input, for example because it takes them from the values. The watermark says nothing about such
// records, so downstream clocks do not pass them. That also holds until a first record shows which
// kind of processor it is.
type Retiming struct{ state *moldau.Timestamp }

// The values of a processor's metadata entry. The highest among the tasks counts.
const (
	keptTimestamps moldau.Timestamp = iota
	loweredTimestamps
)

func retimingEntry(node string) string { return shortEntry("%", node) }

// Retiming returns the state of the processor node. It is not committed if more than a quarter of
// the offset metadata's size limit is used, and the processor then counts as changing timestamps.
func (t *Task) Retiming(node string) Retiming {
	name := retimingEntry(node)
	if t.metadata[name] == nil && metadataBytes(t.metadata) > maxMetadataBytes/4 {
		return Retiming{new(moldau.Timestamp)}
	}
	return Retiming{t.metadataEntry(name)}
}

// Observe is called for each record that the processor forwards.
func (r Retiming) Observe(input, output moldau.Timestamp) {
	if output < input {
		*r.state = loweredTimestamps
	} else {
		*r.state = max(*r.state, keptTimestamps)
	}
}

// keepsTimestamps reports whether a processor has forwarded records, and none with an earlier timestamp.
func (t *Task) keepsTimestamps(node string, s *progressSnapshot) bool {
	name := retimingEntry(node)
	state := moldau.NoTimestamp
	if own := t.metadata[name]; own != nil {
		state = *own
	}
	for sub := range s.highestEntries {
		state = max(state, s.highestEntry(sub, name))
	}
	return state == keptTimestamps
}
