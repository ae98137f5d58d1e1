package taskrunner

import "github.com/moldau/moldau"

// Retiming records whether a processor forwards records with earlier timestamps than those of its
// input, for example because it takes them from the values. Such records may be far behind the
// watermark. The event time of downstream operators then follows only the records that they see.
// The same applies until the processor has forwarded its first record.
type Retiming struct{ state *moldau.Timestamp }

// The state of a processor is committed as an entry of the offset metadata, whose values all have
// the type Timestamp. It is NoTimestamp before the first record. The highest state among the tasks
// counts.
const (
	keptTimestamps moldau.Timestamp = iota
	loweredTimestamps
)

// retimingEntry returns the name of a processor's entry.
func retimingEntry(node string) string { return hashedEntry(retimingEntryPrefix, node) }

// Retiming returns the state of the processor node. If the offset metadata has no room for it,
// chooseMetadataEntries removes it from t.metadata. keepsTimestamps then finds no state, so the
// processor counts as changing timestamps.
func (t *Task) Retiming(node string) Retiming { return Retiming{t.metadataEntry(retimingEntry(node))} }

// Observe is called for each record that the processor forwards.
func (r Retiming) Observe(input, output moldau.Timestamp) {
	if output < input {
		*r.state = loweredTimestamps
	} else {
		*r.state = max(*r.state, keptTimestamps)
	}
}

// keepsTimestamps reports whether a processor has forwarded records, and none with an earlier
// timestamp. It considers t, and what all tasks had committed when their offsets were last fetched,
// which s holds. The processor may be in any upstream sub-topology, so all are searched.
func (t *Task) keepsTimestamps(node string, s *progressSnapshot) bool {
	name := retimingEntry(node)
	state := moldau.NoTimestamp
	if own := t.metadata[name]; own != nil {
		state = *own
	}
	for sub := range s.highestEntries() {
		state = max(state, s.highestEntry(sub, name))
	}
	return state == keptTimestamps
}
