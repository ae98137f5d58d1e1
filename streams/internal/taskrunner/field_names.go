package taskrunner

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// JSON ignores an unknown field and zeroes a missing one, so renaming a Go field silently loses its
// data. Rows do not reliably show that, because they omit fields and have empty slices. Tasks therefore
// commit the field names of each store and repartition topic (a subject) with their offsets. An instance
// compares them with its own before it joins the group, so that a refusal disturbs no running one.

// storeSubject and repartitionSubject name a subject in messages. The hashes of these texts are committed.
func storeSubject(name string) string       { return "store " + name }
func repartitionSubject(name string) string { return "repartition topic " + name }

// fieldsBySubject returns the paths of the fields of the subjects that have any.
func (s *Subtopology) fieldsBySubject() map[string]fieldPaths {
	all := make(map[string]fieldPaths)
	for _, spec := range s.Stores {
		all[storeSubject(spec.Name)] = s.storeFields(spec)
	}
	for _, source := range s.Sources {
		all[repartitionSubject(source.Topic)] = source.Fields
	}
	maps.DeleteFunc(all, func(_ string, fields fieldPaths) bool { return len(fields) == 0 })
	return all
}

// checkFieldNames returns an error if a field of a subject has vanished while another has appeared, or
// if the rows of a table lack a new field that its topic has. It warns of removed fields.
func (i *Instance) checkFieldNames(ctx context.Context, offsets []committedOffset) error {
	rewound, err := i.findRewoundTables(ctx, offsets)
	if err != nil {
		return err
	}
	i.hasComparedFields = make(map[string]bool)
	var renames []string
	for n := range i.plan.Subs {
		sub := &i.plan.Subs[n]
		subjects := sub.fieldsBySubject()
		for _, subject := range slices.Sorted(maps.Keys(subjects)) {
			before, isAccepted := i.committedFields(sub, subject, offsets)
			i.hasComparedFields[subject] = before.hasValueFields() && subjects[subject].hasValueFields()
			vanished := before.missingIn(subjects[subject])
			appeared := subjects[subject].missingIn(before)
			table, isTable := i.plan.inputTableOf(subject)
			switch {
			case isTable && slices.Contains(rewound, table.Topic): // the table is being loaded again
				i.hasComparedFields[subject] = true // its first row still has the old fields
			case isTable && len(appeared) > 0 && len(vanished) > 0 && !isAccepted:
				return i.replacedFieldsError(table, vanished, appeared)
			case isTable && len(appeared) > 0 && subject == storeSubject(table.Store):
				if isAccepted {
					continue
				}
				if err := i.checkAddedFields(ctx, table, appeared, offsets); err != nil {
					return err
				}
			case len(vanished) == 0:
			case len(appeared) == 0 || isAccepted:
				i.log("the values of removed fields are discarded", fmt.Errorf("%s no longer has %v; "+
					"each row or record loses them when it is next processed", subject, vanished))
			default:
				renames = append(renames, fmt.Sprintf("%s has lost %v and gained %v (to keep the old name, use %s)",
					subject, vanished, appeared, vanished.tags()))
			}
		}
	}
	if len(renames) == 0 {
		return nil
	}
	return fmt.Errorf("a JSON field seems to be renamed, which would lose its values: %s. To accept the loss, or to "+
		"roll back an accepted change, stop all instances and run `moldau streams accept %s --fields`. "+
		"A repartition topic loses nothing if `moldau streams lag` then shows none for it",
		strings.Join(renames, "; "), humanize.ShellWord(i.config.Application))
}

// committedFields returns the fields that a task of sub has last committed for a subject, or nil.
func (i *Instance) committedFields(
	sub *Subtopology, subject string, offsets []committedOffset,
) (_ fieldPaths, isAccepted bool) {
	prefix := hashedEntry(offsetmeta.FieldsPrefix, subject)
	for _, o := range offsets {
		for encoded, value := range o.entries.withPrefix(prefix) {
			if i.reads(sub, o.Topic) { // the offsets of former inputs are outdated
				return decodeFieldPaths(encoded), value == 0
			}
		}
	}
	return nil, false
}

// openFieldEntries chooses the subjects whose fields the task commits, and requests a commit if they
// have changed. Names take much room, so only one task commits each subject, with its first input.
func (t *Task) openFieldEntries() {
	tasks := uint32(t.worker.instance.taskCount(t.sub))
	if len(t.inputs) == 0 || tasks == 0 {
		return
	}
	committed := decodeOffsets(t.committed)
	var names []string
	for subject, fields := range t.sub.fieldsBySubject() {
		if crc32.ChecksumIEEE([]byte(subject))%tasks != uint32(t.ID.Partition) {
			continue
		}
		name := hashedEntry(offsetmeta.FieldsPrefix, subject) + fields.encode()
		names = append(names, name)
		isCommitted := slices.ContainsFunc(committed, func(o committedOffset) bool { return o.entries[name] == 1 })
		t.commitNeeded = t.commitNeeded || !isCommitted
	}
	slices.Sort(names)
	slices.SortStableFunc(names, func(a, b string) int { return len(a) - len(b) })
	t.inputs[0].fieldEntries = names
}

// encodeWithFields adds as many of p.fieldEntries to all as fit, and returns the metadata. No room is
// reserved for them, so that they displace no other entry.
func (p *inputPartition) encodeWithFields(all entries) string {
	for _, name := range p.fieldEntries {
		all[name] = 1
	}
	metadata := encodeMetadata(p.time, all, p.committedProgress)
	for _, name := range slices.Backward(p.fieldEntries) {
		if offsetmeta.Fits(metadata) {
			break
		}
		delete(all, name)
		metadata = encodeMetadata(p.time, all, p.committedProgress)
	}
	return metadata
}

// fieldPaths has the form of StoreFormat.Fields.
type fieldPaths [][]string

// The encoding of fieldPaths has the last name of each path, after a depthMark for each of the others.
// No JSON tag can put these characters in a name.
const (
	fieldSeparator = ","
	depthMark      = "'"
)

func (f fieldPaths) encode() string {
	return f.join(fieldSeparator, func(path []string) string {
		depth := len(path) - 1
		return strings.Repeat(depthMark, depth) + path[depth]
	})
}

func decodeFieldPaths(encoded string) (f fieldPaths) {
	var path []string
	for field := range strings.SplitSeq(encoded, fieldSeparator) {
		name := strings.TrimLeft(field, depthMark)
		depth := min(len(field)-len(name), len(path))
		path = append(slices.Clone(path[:depth]), name)
		f = append(f, path)
	}
	return f
}

// missingIn returns the fields that other lacks, although it has other fields in their parent. That
// leaves out the contents of a missing field, and of one that has become a map or got its own
// unmarshaler. Like the decoder, it ignores case.
func (f fieldPaths) missingIn(other fieldPaths) (missing fieldPaths) {
	keyOf := func(path []string) string { return strings.ToLower(strings.Join(path, fieldSeparator)) }
	exists := make(map[string]bool)
	hasFields := make(map[string]bool)
	for _, path := range other {
		exists[keyOf(path)] = true
		hasFields[keyOf(path[:len(path)-1])] = true
	}
	for _, path := range f {
		parent := path[:len(path)-1]
		if len(parent) > 0 && hasFields[keyOf(parent)] && !exists[keyOf(path)] {
			missing = append(missing, path)
		}
	}
	return missing
}

// hasValueFields is false if only the key is a struct, or if the value has its own unmarshaler.
func (f fieldPaths) hasValueFields() bool {
	return slices.ContainsFunc(f, func(path []string) bool { return len(path) > 1 && path[0] == "value" })
}

func (f fieldPaths) String() string {
	return f.join(", ", func(path []string) string { return strings.Join(path, ".") })
}

// tags returns the struct tags that give fields these names.
func (f fieldPaths) tags() string {
	return f.join(", ", func(path []string) string { return fmt.Sprintf("`json:%q`", path[len(path)-1]) })
}

func (f fieldPaths) join(separator string, format func(path []string) string) string {
	var texts []string
	for _, path := range f {
		texts = append(texts, format(path))
	}
	return strings.Join(texts, separator)
}
