package taskrunner

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/store"
)

// Name is the generated name of a store or repartition topic. It contains the operator's index in
// the topology, so inserting an operator shifts the names of all operators that are built after it
// (ST-94).
type Name struct {
	Name     string
	Explicit bool // the user chose the name, and it only looks generated
	// From and To identify the store or topic by its place in the topology, whatever its index.
	// From is a hash of the names of the upstream topics. To is a bit set in which each downstream
	// topic sets one bit, so it may gain bits in a later version of the topology.
	From, To uint32
}

var generatedPattern = regexp.MustCompile(`^.*-\d{10}`)

// GeneratedPrefix returns name up to and including its ten-digit operator index, or "" if it has
// none.
func GeneratedPrefix(name string) string { return generatedPattern.FindString(name) }

// stripIndex returns name without its operator index.
func stripIndex(name string) string {
	generated := GeneratedPrefix(name)
	const indexDigits = 10
	// generated is empty if name has no index.
	return generated[:max(0, len(generated)-indexDigits)] + name[len(generated):]
}

// The entries of the offset metadata that start with namePrefix record names. Their values have From
// in the upper 32 bits and To in the lower. Kafka Streams preserves entries that it does not know (ST-6).

// addGeneratedNames adds the generated names to the offset metadata of partition 0 of each
// sub-topology and forces a commit, so that checkNames can compare the next deployment with this
// one. It returns the names for which the metadata has no room.
func (t *Task) addGeneratedNames() (omitted []string) {
	if t.ID.Partition != 0 {
		return nil
	}
	for _, n := range t.sub.Names {
		if !t.budget.reserve(namePrefix + n.Name) {
			omitted = append(omitted, "the name of "+n.Name)
			continue
		}
		*t.metadataEntry(namePrefix + n.Name) = moldau.Timestamp(n.From)<<32 | moldau.Timestamp(n.To)
		t.commitNeeded = true
	}
	return omitted
}

// restoreEntry raises a metadata entry of the task, such as the time of an operator, to its
// committed value. It ignores the entries that describe a single partition, and those that each
// task writes anew: the watermarks for tools, the names and the checkpoints of stores.
func (t *Task) restoreEntry(name string, committed moldau.Timestamp) {
	for _, prefix := range []string{partitionEntryPrefix, watermarkEntryPrefix, heldByEntryPrefix} {
		if strings.HasPrefix(name, prefix) {
			return
		}
	}
	if !strings.HasPrefix(name, namePrefix) && !strings.HasPrefix(name, store.EntryPrefix) {
		at := t.metadataEntry(name)
		*at = max(*at, committed)
		// The mark is removed when an operator asks for the entry. Otherwise the entry belongs to
		// a removed operator, and is kept only if there is room.
		t.unusedEntries[name] = true
	}
}

// checkNames rejects a topology whose generated names have shifted relative to the committed ones.
// It runs before any record is read or written. After a shift, a store would start empty or with
// another store's data, and old and new instances would use different repartition topics.
func (i *Instance) checkNames(ctx context.Context) error {
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	before := make(map[string]Name)
	for _, o := range offsets {
		decodeMetadata(o.Metadata, func(name string, value moldau.Timestamp) {
			if name, ok := strings.CutPrefix(name, namePrefix); ok {
				before[name] = Name{Name: name, From: uint32(value >> 32), To: uint32(value)}
			}
		})
	}
	var current []Name
	for _, sub := range i.plan.Subs {
		for _, n := range sub.Names {
			if n.Explicit {
				delete(before, n.Name)
			} else {
				current = append(current, n)
			}
		}
	}
	if changes := shiftedNames(before, current); len(changes) > 0 {
		return fmt.Errorf("the topology change shifted generated store and topic names of application %s: %s. Set "+
			"the old names explicitly or add new operators last; or stop all instances and start over: "+
			"moldau streams reset %[1]s",
			i.config.Application, strings.Join(changes, "; "))
	}
	return nil
}

// shiftedNames describes each name that now refers to a different object. It pairs old and current
// names of the same kind, trying the strictest rule first. Names without a partner were added or
// removed, which is allowed. It consumes both arguments.
func shiftedNames(before map[string]Name, current []Name) (changes []string) {
	// old.To&^n.To is 0 if n still reaches all the topics that old did.
	for _, matches := range []func(old, n Name) bool{
		func(old, n Name) bool { return old.From == n.From && old.Name == n.Name && old.To&^n.To == 0 },
		func(old, n Name) bool { return old.From == n.From && old.To == n.To },
		func(old, n Name) bool { return old.From == n.From && old.Name == n.Name },
		func(old, n Name) bool { return old.From == n.From },
		func(old, n Name) bool { return old.Name == n.Name },
		// The name and the sources have both changed. Replacing a store by an unrelated one of the
		// same kind and outputs looks the same, and is rejected too, which is the safe error.
		func(old, n Name) bool { return old.To == n.To },
	} {
		current = slices.DeleteFunc(current, func(n Name) bool {
			for _, name := range slices.Sorted(maps.Keys(before)) {
				old := before[name]
				if stripIndex(name) != stripIndex(n.Name) || !matches(old, n) {
					continue
				}
				delete(before, name)
				if name != n.Name {
					changes = append(changes, fmt.Sprintf("%s is now %s%s", name, n.Name, old.remedy()))
				} else if old.From != n.From {
					changes = append(changes, fmt.Sprintf("%s now has different source topics%s", name, old.remedy()))
				}
				return true
			}
			return false
		})
	}
	return changes
}

// logAmbiguousNames warns about the generated names that could shift without checkNames noticing.
// Branches between the same topics may differ only in the user's functions, which cannot be compared
// between two builds. The topology itself is valid, so this is no error.
func (i *Instance) logAmbiguousNames() {
	var generated []Name
	for _, sub := range i.plan.Subs {
		for _, n := range sub.Names {
			if !n.Explicit {
				generated = append(generated, n)
			}
		}
	}
	for _, n := range generated {
		at := slices.IndexFunc(generated, n.mayBeMistakenFor)
		if at < 0 {
			continue
		}
		hint := fmt.Errorf("if a later version reorders these operators or inserts a similar one before them, one "+
			"may get the state or records of another unnoticed; before such a change, name %s%s", n.Name, n.remedy())
		i.log("generated name is ambiguous", hint, "name", n.Name, "similar_to", generated[at].Name)
	}
}

// mayBeMistakenFor reports whether the first rule of shiftedNames would accept one of two names in
// the place of the other.
func (n Name) mayBeMistakenFor(other Name) bool {
	isSameKind := n.Name != other.Name && stripIndex(n.Name) == stripIndex(other.Name)
	shared := n.To & other.To
	hasNestedOutputs := shared == n.To || shared == other.To
	return isSameKind && n.From == other.From && hasNestedOutputs
}

// addedSuffix matches what Build adds to the name of an operator for a store or topic of its own:
// "-pending" for updates that lookups must not see yet, and "-detour" for a topic through which a
// task sends records to itself. The digits tell several of one operator apart.
var addedSuffix = regexp.MustCompile(`(-\d{1,2})?-(pending|detour)$`)

// remedy returns a hint on how to keep using the old name.
func (n Name) remedy() string {
	chosen := addedSuffix.ReplaceAllString(n.Name, "")
	switch {
	// The names of these stores are derived from another name, so no option reproduces them.
	case strings.HasSuffix(n.Name, "-store"), strings.Contains(n.Name, "SUPPRESS-STATE"),
		strings.Contains(n.Name, "FK-JOIN-SUBSCRIPTION"),
		strings.HasSuffix(n.Name, "-history"):
		return ", and starts empty under any name set with streams.Named or streams.Materialized"
	case strings.Contains(n.Name, "-STATE-STORE"):
		return fmt.Sprintf(" (keep it with streams.Materialized(%q))", chosen)
	}
	return fmt.Sprintf(" (keep it with streams.Named(%q))", chosen)
}
