package run

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Name is a generated name of a store, or of a topic between operators. It has a number, its operator's place in the topology, and a new operator moves
// the numbers of all that is built behind it. (S-94)
type Name struct {
	Name     string
	Explicit bool // it only looks generated: whoever wrote the topology has given it, so that it stays what it was
	// What the name stands for: a hash of the topics whose records come to it, and a bit for each that it reaches. More may be added to these.
	From, To uint32
}

var generatedPattern = regexp.MustCompile(`^.*-\d{10}`)

// GeneratedPrefix is the part of a name that looks as if a number had made it, with that number, or nothing.
func GeneratedPrefix(name string) string { return generatedPattern.FindString(name) }

// stripIndex is a name without its number.
func stripIndex(name string) string {
	generated := GeneratedPrefix(name)
	return generated[:max(0, len(generated)-10)] + name[len(generated):]
}

// namePrefix begins the names among the clocks that are noted with offsets. Kafka Streams keeps what it does not know. (S-6)
const namePrefix = "#"

// recordNames has the names committed with the offsets of one task of each sub-topology, at once: whoever starts next is to know what is at work here.
// They get the room that the clocks leave.
func (t *Task) recordNames() {
	if t.ID.Partition != 0 {
		return
	}
	room := maxMetadataBytes - metadataBytes(t.metadata) - entryBytes(watermarkEntry)
	for _, n := range t.sub.Names {
		if room -= entryBytes(namePrefix + n.Name); room < 0 {
			return
		}
		*t.metadataEntry(namePrefix + n.Name) = moldau.Timestamp(n.From)<<32 | moldau.Timestamp(n.To)
		t.commitNeeded = true
	}
}

// restoreEntry moves a note on to what was committed of it.
func (t *Task) restoreEntry(name string, committed moldau.Timestamp) {
	if !strings.HasPrefix(name, namePrefix) {
		at := t.metadataEntry(name)
		*at = max(*at, committed)
	}
}

// checkNames refuses a topology in which numbers have moved from what the group has committed, before anything is read or written: a store would go on
// with the rows of another or with none, and processes of the version before would not read the topics that this one writes.
func (i *Instance) checkNames(ctx context.Context) error {
	var offsets []cluster.Offset
	err := i.retry(ctx, func() (err error) {
		offsets, err = i.cluster.AllOffsets(ctx, i.config.Application)
		return err
	})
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
		return fmt.Errorf("the topology has changed, and with it the numbers by which application %s has stores and topics: %s. "+
			"Name them so, or build what is new behind all else; or stop all processes and begin anew: moldau streams reset %[1]s",
			i.config.Application, strings.Join(changes, "; "))
	}
	return nil
}

// shiftedNames tells which names have become others. Only names of one kind, for records of the same topics, are taken for each other, and those first that
// reach the same topics too, or else those that reach the same. What is new, and what is gone, is nobody's business.
func shiftedNames(before map[string]Name, current []Name) (changes []string) {
	for _, matches := range []func(old, n Name) bool{
		func(old, n Name) bool { return old.From == n.From && old.Name == n.Name && old.To&^n.To == 0 },
		func(old, n Name) bool { return old.From == n.From && old.To == n.To },
		func(old, n Name) bool { return old.From == n.From && old.Name == n.Name },
		func(old, n Name) bool { return old.From == n.From },
		func(old, n Name) bool { return old.Name == n.Name },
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
					changes = append(changes, fmt.Sprintf("%s is %s now%s", name, n.Name, old.remedy()))
				} else if old.From != n.From {
					changes = append(changes, fmt.Sprintf("%s is made of other topics now%s", name, old.remedy()))
				}
				return true
			}
			return false
		})
	}
	return changes
}

// remedy says which option has a store or a topic go on under the name that it had.
func (n Name) remedy() string {
	switch {
	case strings.HasSuffix(n.Name, "-store"), strings.Contains(n.Name, "SUPPRESS-STATE"):
		return ", and begins empty under any name that streams.Named and streams.Store give it"
	case strings.Contains(n.Name, "-STATE-STORE"):
		return fmt.Sprintf(" (keep it by streams.Store(%q))", n.Name)
	}
	return fmt.Sprintf(" (keep it by streams.Named(%q))", n.Name)
}
