package source

import (
	"context"
	"reflect"
	"slices"
)

// A target says where and how the changes of a relation are written.
type target struct {
	table   *table   // nil if they are skipped
	encoder *encoder // nil if the relation has no key
	isKept  []bool   // by column of the relation; false for one that is left out
	from    string   // the FROM clause for the relation's rows, or "" if it is gone

	relation  *relation
	hidesXmin bool // the role may read only some columns
}

// handleRelation handles a Relation message. The server sends one before a table's first change,
// and again after its catalog entries have changed, also by a vacuum.
func (s *stream) handleRelation(m *cursor) error {
	r, err := m.relation()
	if err != nil {
		return err
	}
	if known := s.relations[r.oid]; known == nil || !reflect.DeepEqual(known.relation, r) {
		if known != nil {
			s.discardRanges(s.tableOf(&r)) // rows with the old columns must not follow those with the new ones
		}
		s.relations[r.oid] = &streamedRelation{relation: r}
	}
	return nil
}

// A streamedRelation is the last Relation message for an OID.
type streamedRelation struct {
	relation
	target *target // nil until a change needs it
}

// targetOf returns the target for the current change.
func (s *stream) targetOf(ctx context.Context, oid uint32) (_ *target, err error) {
	r := s.relations[oid]
	if r == nil {
		return nil, errMalformed
	}
	if r.target == nil {
		r.target, err = s.newTarget(ctx, &r.relation)
	}
	return r.target, err
}

// tableOf returns the table that has the name of a relation, or had it before a rename, or nil.
func (s *stream) tableOf(r *relation) *table {
	if t := s.tablesByName[r.name]; t != nil {
		return t
	}
	if i := slices.IndexFunc(s.tables, func(t *table) bool { return t.Definition.OID == r.oid }); i >= 0 {
		return s.tables[i]
	}
	return nil
}

// discoverRelation looks for new tables if a pattern matches a relation that was created or renamed
// since the last comparison.
func (s *stream) discoverRelation(ctx context.Context, r *relation) error {
	t := s.tablesByName[r.name]
	isKnown := t != nil && t.current != nil && t.current.OID == r.oid
	if isKnown || s.isListed(r.name) || !s.isSelected(r.name) {
		return nil
	}
	if err := s.awaitVisible(ctx); err != nil {
		return err
	}
	s.isComparisonDue = true // it prepares their copies
	return s.compareTables(ctx, func(*table) bool { return false })
}

// newTarget follows a Relation message. The stored definition is older or newer than the message, and
// the current one newer, so they supply only what the message lacks.
func (s *stream) newTarget(ctx context.Context, r *relation) (*target, error) {
	if err := s.discoverRelation(ctx, r); err != nil {
		return nil, err
	}
	t := s.tableOf(r)
	if t == nil || t.skipsChanges() {
		return &target{}, nil
	}
	// The queries must see what this transaction has created or altered.
	if err := s.awaitVisible(ctx); err != nil {
		return nil, err
	}
	current, err := s.readDefinition(ctx, s.db, t)
	if err != nil {
		return nil, err
	}
	to := &target{table: t, relation: r}
	definitions := []*definition{&t.Definition}
	if current != nil && current.OID == r.oid {
		definitions = append(definitions, current)
		to.from = current.from()
	}
	var columns []column
	for _, c := range r.columns {
		isKept := s.isKept(t, c.Name, definitions)
		to.isKept = append(to.isKept, isKept)
		if isKept {
			columns = append(columns, c)
		}
	}
	if len(s.checkExcludedElsewhere(t, columns)) > 0 {
		// A publication of all tables sends the changes of one that waits. Only a copy makes up for them.
		t.SkipsCopy = false
		t.hasUnsavedState = true
		return &target{}, nil
	}
	t.noteStreamedColumns(columns)
	if key := r.chooseKey(namesOf(columns), definitions); key != nil {
		if to.encoder, err = s.newEncoder(ctx, t, columns, key); err != nil {
			return nil, err
		}
	}
	return to, s.openTopics(ctx, t)
}

// isKept reports whether a column of a Relation message is neither excluded nor generated.
func (s *stream) isKept(t *table, name string, definitions []*definition) bool {
	isExcluded := slices.Contains(t.EverExcluded, name)
	isGenerated := false
	for _, d := range definitions { // the newest that has the column decides
		if c := d.columnNamed(name); c.Number != 0 {
			isExcluded = c.ExcludedAs != ""
			isGenerated = c.Generated != "" && s.server.version >= postgres18 // earlier ones do not send them
		}
	}
	return !isExcluded && !isGenerated && !slices.Contains(s.excludedColumns(t), name)
}

// chooseKey returns the names of the key's columns, or nil if some are not among kept. The message has
// the replica identity, which is the key unless it is FULL or missing. It lacks the order of the columns.
func (r *relation) chooseKey(kept []string, definitions []*definition) []string {
	var candidates [][]string
	for _, d := range definitions {
		key := namesOf(d.keyColumns())
		if r.key == nil || (len(key) == len(r.key) && containsAll(key, r.key)) {
			candidates = append(candidates, key)
		}
	}
	for _, key := range append(candidates, r.key) {
		if key != nil && containsAll(kept, key) {
			return key
		}
	}
	return nil
}

func containsAll(names, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(name string) bool { return !slices.Contains(names, name) })
}
