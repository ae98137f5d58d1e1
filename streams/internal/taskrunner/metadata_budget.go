package taskrunner

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/store"
)

// Brokers limit the size of offset metadata, in which a task commits named values (entries). A task
// decides which of them it commits when it opens, in this order (docs/internals/streams.md):
//  1. Results depend on the required entries. An instance refuses to start if they do not fit.
//  2. The checks notice a changed topology, lost state or wrong lookups. A task logs a warning if it
//     omits any.
//  3. The optional entries make those checks more precise, or serve tools.

// metadataBudget keeps track of the entries for which the offset metadata of a task has room.
type metadataBudget struct {
	limit   int             // of the bytes that are not reserved for the data of a partition
	names   []string        // of the entries that have room
	hasRoom map[string]bool // for the first name of each call of reserveOptional
}

// newMetadataBudget returns a budget with the entries that the plan requires of a sub-topology.
func (i *Instance) newMetadataBudget(n int) (*metadataBudget, error) {
	sub := &i.plan.Subs[n]
	reserved := 0
	for _, source := range sub.Sources {
		// If the order of a repartition topic matters, its reader merges the records of the
		// upstream tasks by timestamp. It then commits one more read position (lane) for each of
		// them.
		lanes := 1
		if source.Internal && source.Flow.Ordered {
			lanes += i.writerLanes(source)
		}
		reserved = max(reserved, maxPartitionBytes(source, lanes))
	}
	b := &metadataBudget{limit: offsetmeta.MaxBytes - reserved, hasRoom: make(map[string]bool)}
	if !b.reserve(requiredEntries(sub)...) {
		return nil, tooManyOperatorsError(n)
	}
	return b, nil
}

func tooManyOperatorsError(sub int) error {
	return fmt.Errorf("sub-topology %d has too many operators and sinks to commit their event times with its "+
		"offsets: split it with Repartition", sub)
}

// checkOffsetMetadataFits returns an error if the required entries of a sub-topology do not fit.
func (i *Instance) checkOffsetMetadataFits() error {
	for n := range i.plan.Subs {
		if _, err := i.newMetadataBudget(n); err != nil {
			return err
		}
	}
	return nil
}

// requiredEntries returns the names of the required entries that a task of sub may have.
func requiredEntries(sub *Subtopology) []string {
	names := []string{
		offsetEntry,     // repeats the offset, to reveal that a tool has moved it
		topicIDEntry,    // reveals a recreated input topic
		initialEndEntry, // the input's first end offset; only records below it may be deleted unread
	}
	// A clock commits its time and the highest timestamp that it has seen. If other operators read
	// its store, it also commits the time up to which that has deleted expired entries.
	addClock := func(name string, hasReaders bool) {
		names = append(names, name, hashedEntry(highEntryPrefix, name))
		if hasReaders {
			names = append(names, deletionTimeEntry(name))
		}
	}
	for name, hasReaders := range sub.Clocks {
		addClock(name, hasReaders)
	}
	for name := range sub.Operators {
		if isProcessorClock(name) {
			addClock(name, true /* hasReaders */)
		}
	}
	for _, storeName := range sub.CommittedTimes { // such as the latest timer that has fired
		names = append(names, committedTimeEntry(storeName))
	}
	for _, sink := range sub.WatermarkSinks {
		names = append(names, sinkEntry(sink.ID))
	}
	for _, spec := range sub.Stores {
		// An auxiliary store is valid when empty, and is emptied if it may have missed updates. The
		// next owner would assume that if the entries that describe its changelog (its checkpoint)
		// were omitted.
		if spec.Changelog && spec.Auxiliary {
			names = append(names, spec.EntryNames()[:store.RequiredEntries]...)
		}
	}
	return names
}

// reserve makes room for all of the entries or for none, and reports which.
func (b *metadataBudget) reserve(names ...string) bool {
	all := slices.Concat(b.names, names)
	slices.Sort(all) // as in the metadata
	all = slices.Compact(all)
	if offsetmeta.PackedBytes(all) > b.limit {
		return false
	}
	b.names = all
	return true
}

// spareBytes returns the room that no entry has reserved.
func (b *metadataBudget) spareBytes() int { return b.limit - offsetmeta.PackedBytes(b.names) }

// reserveOptional is like reserve, and remembers its result.
func (b *metadataBudget) reserveOptional(names ...string) bool {
	if hasRoom, isDecided := b.hasRoom[names[0]]; isDecided {
		return hasRoom
	}
	hasRoom := b.reserve(names...)
	b.hasRoom[names[0]] = hasRoom
	return hasRoom
}

// releaseOptional undoes reserveOptional for a single entry.
func (b *metadataBudget) releaseOptional(name string) {
	delete(b.hasRoom, name)
	b.names = slices.DeleteFunc(b.names, func(other string) bool { return other == name })
}

// chooseMetadataEntries decides which entries the task commits. Its operators and inputs must be
// open.
func (t *Task) chooseMetadataEntries() (err error) {
	i := t.worker.instance
	t.budget, err = i.newMetadataBudget(int(t.ID.Sub))
	if err != nil {
		return err
	}
	var required, ofProcessors, ofIncompleteStores, settings, unused []string
	for _, name := range slices.Sorted(maps.Keys(t.metadata)) {
		switch {
		case slices.Contains(t.budget.names, name): // it already has room, even if it is not used yet
		case t.unusedEntries[name]: // it was restored from the last commit, but no operator uses it
			unused = append(unused, name)
		case strings.HasPrefix(name, retimingEntryPrefix):
			ofProcessors = append(ofProcessors, name)
		case isIncompleteEntry(name):
			ofIncompleteStores = append(ofIncompleteStores, name)
		case strings.HasPrefix(name, settingEntryPrefix):
			settings = append(settings, name)
		default:
			required = append(required, name)
		}
	}
	if !t.budget.reserve(required...) { // the plan has missed some
		return tooManyOperatorsError(int(t.ID.Sub))
	}
	var omitted []string
	fit := func(subject string, names ...string) {
		for _, name := range names {
			if !t.budget.reserve(name) {
				delete(t.metadata, name)
				omitted = append(omitted, subject)
			}
		}
	}
	// These say whether a processor has lowered timestamps. The highest value among all tasks
	// counts, so all tasks or none must commit each. They therefore come before the entries that
	// only some tasks have.
	fit("the timestamps of a processor", ofProcessors...)
	fit("whether a store has missed input", ofIncompleteStores...)
	fit("the interval of EmitEarly", settings...)
	omitted = append(omitted, t.fitStoreEntries()...)
	t.fitOptionalStoreEntries()
	t.fitPartitionCounts()
	t.addGlobalTopicEntries()
	t.fitTopicEntries()
	t.addOutputEntries()
	t.fitWatermarkEntries()
	for _, name := range unused {
		if !t.budget.reserveOptional(name) {
			delete(t.metadata, name)
		}
	}
	if len(omitted) > 0 {
		i.log("offset metadata has no room for all checks, so lost state or a changed topology may go unnoticed",
			errors.New("split the sub-topology with Repartition"), "task", t.ID, "unchecked", slices.Compact(omitted))
	}
	return nil
}
