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
// decides which of them it commits when it opens, in this order (docs/adr/0083):
//  1. Results depend on the required entries. An instance refuses to start if they do not fit.
//  2. The checks notice a changed topology or lost state. A task logs a warning if it omits any.
//  3. The extras make those checks more precise, or serve tools.
//
// Metadata that is too large in the format of Kafka Streams is packed, but never just for extras.

// metadataBudget keeps track of the entries for which the offset metadata of a task has room.
type metadataBudget struct {
	limit   int             // of the bytes that are not reserved for the data of a partition
	names   []string        // of the entries that have room
	extras  []extra         // those that have room, from the most important one
	hasRoom map[string]bool // for the first name of each extra that was offered
}

// extra has the names of entries that are omitted together.
type extra []string

// newMetadataBudget returns a budget with the entries that the plan requires of a sub-topology.
func (i *Instance) newMetadataBudget(n int) (*metadataBudget, error) {
	sub := &i.plan.Subs[n]
	reserved := 0
	for _, source := range sub.Sources {
		lanes := 1 // the sequences of records that have their own read positions
		if source.Internal && source.Flow.Ordered {
			lanes += i.writerLanes(source)
		}
		reserved = max(reserved, maxPartitionBytes(source, lanes))
	}
	b := &metadataBudget{limit: offsetmeta.MaxBytes - reserved, hasRoom: make(map[string]bool)}
	if !b.add(requiredEntries(sub)...) {
		return nil, tooManyOperatorsError(n)
	}
	return b, nil
}

func tooManyOperatorsError(sub int) error {
	return fmt.Errorf("sub-topology %d has too many operators and sinks to commit their event times with its "+
		"offsets: split it with Repartition, or give its stores shorter names", sub)
}

// checkMetadataSizes returns an error if the required entries of a sub-topology do not fit.
func (i *Instance) checkMetadataSizes() error {
	for n := range i.plan.Subs {
		if _, err := i.newMetadataBudget(n); err != nil {
			return err
		}
	}
	return nil
}

// requiredEntries returns the names of the required entries that a task of sub may have.
func requiredEntries(sub *Subtopology) []string {
	names := []string{offsetEntry, topicIDEntry, initialEndEntry, detourStepEntry}
	addClock := func(name string, hasReaders bool) {
		names = append(names, name, shortEntry(highEntryPrefix, name))
		if hasReaders {
			names = append(names, retainedEntry(name))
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
	for _, storeName := range sub.CommittedTimes {
		names = append(names, committedTimeEntry(storeName))
	}
	for _, sink := range sub.WatermarkSinks {
		names = append(names, sinkEntry(sink.ID))
	}
	for _, spec := range sub.Stores {
		// The next owner would empty an auxiliary store, which is valid when empty, if it had no checkpoint.
		if spec.Changelog && spec.Auxiliary {
			names = append(names, spec.EntryNames()[:store.RequiredEntries]...)
		}
	}
	return names
}

// add makes room for all of the entries or for none, and reports which.
func (b *metadataBudget) add(names ...string) bool {
	all := sortEntryNames(slices.Concat(b.names, names))
	if min(metadataBytes(all), offsetmeta.PackedBytes(all)) > b.limit {
		return false
	}
	b.names = all
	return true
}

// addExtra is like add for entries that avoidPacking may omit. It remembers its result.
func (b *metadataBudget) addExtra(names ...string) bool {
	if hasRoom, isDecided := b.hasRoom[names[0]]; isDecided {
		return hasRoom
	}
	hasRoom := b.add(names...)
	b.hasRoom[names[0]] = hasRoom
	if hasRoom {
		b.extras = append(b.extras, slices.Clone(names))
	}
	return hasRoom
}

// avoidPacking removes the least important extras from e, if the metadata then need not be packed. A budget
// cannot decide that, because it reserves room for entries that most commits do not have.
func (e entries) avoidPacking(extras []extra, progress inputProgress) {
	excess := metadataBytes(slices.Collect(maps.Keys(e))) + len(progress.append(nil)) - offsetmeta.MaxBytes
	var omitted []string
	for _, names := range slices.Backward(extras) {
		if excess <= 0 {
			break
		}
		for _, name := range names {
			if _, isSet := e[name]; isSet {
				excess -= entryBytes(name)
				omitted = append(omitted, name)
			}
		}
	}
	if excess > 0 {
		return
	}
	for _, name := range omitted {
		delete(e, name)
	}
}

// fitMetadata decides which entries the task commits. Its operators and inputs must be open.
func (t *Task) fitMetadata() (err error) {
	i := t.worker.instance
	t.budget, err = i.newMetadataBudget(int(t.ID.Sub))
	if err != nil {
		return err
	}
	var required, retimings, unused []string
	for _, name := range slices.Sorted(maps.Keys(t.metadata)) {
		switch {
		case slices.Contains(t.budget.names, name): // its operator may ask for it only later
		case t.unusedEntries[name]:
			unused = append(unused, name)
		case strings.HasPrefix(name, retimingEntryPrefix):
			retimings = append(retimings, name)
		default:
			required = append(required, name)
		}
	}
	if !t.budget.add(required...) { // the plan has missed some
		return tooManyOperatorsError(int(t.ID.Sub))
	}
	// These come before the entries that only some tasks have, so that all tasks or none commit each.
	var omitted []string
	for _, name := range retimings {
		if !t.budget.add(name) {
			delete(t.metadata, name)
			omitted = append(omitted, "the timestamps of a processor")
		}
	}
	omitted = append(omitted, t.recordNames()...) // lets the next deployment check that they have not shifted
	omitted = append(omitted, t.fitStoreEntries()...)
	t.fitStoreExtras()
	t.fitTopicEntries()
	t.fitWatermarkEntries()
	for _, name := range unused {
		if !t.budget.addExtra(name) {
			delete(t.metadata, name)
		}
	}
	if len(omitted) > 0 {
		i.log("offset metadata has no room for all checks, so lost state or a changed topology may go unnoticed",
			errors.New("split the sub-topology with Repartition"), "task", t.ID, "unchecked", slices.Compact(omitted))
	}
	return nil
}
