package taskrunner

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/store"
)

// sampleEntryPrefix starts the names of the entries that describe rows which an operator has sent to
// an aggregate. They are part of the checkpoint, so that a version which does not update them does
// not commit them again.
const sampleEntryPrefix = store.EntryPrefix + "r"

// RowSample returns the value of the nth sample for the named aggregate, which the task commits with
// its offsets if there is room. It starts as the committed value. It is NoTimestamp if there is none,
// or if the inputs disagree because the topology did not read one of them for a while.
func (t *Task) RowSample(aggregate string, n int) *moldau.Timestamp {
	name := fmt.Sprint(hashedEntry(sampleEntryPrefix, aggregate), n)
	sample := t.metadataEntry(name)
	t.unusedEntries[name] = true // makes it an optional entry
	for at, o := range decodeOffsets(t.committed) {
		committed := o.entries.get(name)
		if at > 0 && committed != *sample {
			*sample = moldau.NoTimestamp
			break
		}
		*sample = committed
	}
	return sample
}
