package source

import (
	"encoding/json"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
)

// tableWith returns the definition of a table whose only column is its key.
func tableWith(c column) *definition {
	c.Number = 1
	c.Name = "id"
	return &definition{
		OID:     1,
		Columns: []column{c},
		Key:     &primaryKey{Columns: []int{1}},
		Parts:   []part{{OID: 1, Version: "1"}},
	}
}

func TestKeyTypes(t *testing.T) {
	t.Parallel()
	numeric := func(precision, scale int32) column {
		return column{Base: pgtype.NumericOID, Modifier: new(precision<<16 + scale + 4)}
	}
	limited := func(base uint32, length int32) column { return column{Base: base, Modifier: new(length + 4)} }
	for name, c := range map[string]struct {
		before, after column
		isSame        bool
	}{
		"precision":     {before: numeric(10, 2), after: numeric(12, 2), isSame: true},
		"varchar":       {before: limited(pgtype.VarcharOID, 3), after: column{Base: pgtype.TextOID}, isSame: true},
		"restored enum": {before: column{Base: 20000}, after: column{Base: 30000}, isSame: true},
		"scale":         {before: numeric(10, 0), after: numeric(10, 2)},
		"char":          {before: limited(pgtype.BPCharOID, 3), after: limited(pgtype.BPCharOID, 4)},
		"array":         {before: column{Base: pgtype.Int4OID}, after: column{Base: pgtype.Int4OID, IsArray: true}},
		"milliseconds": {
			before: column{Base: pgtype.TimeOID},
			after:  column{Base: pgtype.TimeOID, HasMilliseconds: true},
		},
		"composite type": {before: column{Base: 20000, FieldLayout: "1"}, after: column{Base: 30000, FieldLayout: "2"}},
	} {
		before := tableWith(c.before).describeKeyTypes(Debezium)
		after := tableWith(c.after).describeKeyTypes(Debezium)
		if (before == after) != c.isSame {
			t.Errorf("%s: got the forms %s and %s", name, before, after)
		}
	}
}

func TestKeyTypesOfAnEarlierBuild(t *testing.T) {
	t.Parallel()
	d := tableWith(column{Base: pgtype.Int4OID})
	stored, err := json.Marshal(table{Phase: phaseStopped, Encoding: JSON, Definition: d})
	if err != nil {
		t.Fatal(err)
	}
	st := state{tables: map[string]*table{}}
	if err := st.decode(tableKeyPrefix+"a", stored); err != nil {
		t.Fatal(err)
	}
	if got := st.tables["a"].KeyTypes; got != "json (id integer)" {
		t.Errorf("got the form %q", got)
	}
}

func TestOnlyCountersAreNotStored(t *testing.T) {
	t.Parallel()
	for name, alter := range map[string]func(*definition){
		"counters": func(d *definition) {
			d.NextTransaction++
			d.Parts[0].Rows++
		},
		"types":         func(d *definition) { d.Columns[0].Types = map[uint32]containedType{1: {Kind: kindEnum}} },
		"table version": func(d *definition) { d.Parts[0].Version = "2" },
	} {
		next := tableWith(column{})
		alter(next)
		if isSame := tableWith(column{}).isSame(next); isSame != (name == "counters") {
			t.Errorf("%s: isSame is %t", name, isSame)
		}
	}
}

// Transaction 100 has added an enum value and a field. After a wraparound, its 32 bits look recent.
func TestTypeChangesSurviveAWraparound(t *testing.T) {
	t.Parallel()
	const wraparound = 1 << 32
	readAt := func(epochStart int64) *definition {
		d := tableWith(column{
			Type:  1,
			Types: map[uint32]containedType{1: {Kind: kindEnum}},
			EnumValues: map[string]enumValue{
				"9": {Type: 1, Label: "x", Version: "100", LabeledBy: epochStart + 100},
			},
			FieldLayout:     "1/1/23",
			FieldsAlteredBy: epochStart + 100,
		})
		d.NextTransaction = epochStart + 101
		return d
	}
	problem := func(d *definition) string { return newTypeChecker(d.Columns).problem(row{[]byte("x")}, wraparound+99) }
	if problem(readAt(wraparound)) == "" {
		t.Error("the value must look newer than the change")
	}
	verified := readAt(wraparound)
	verified.inheritTypeChanges(readAt(0))
	copied := readAt(wraparound)
	copied.forgetTypeChanges()
	if problems := problem(verified) + problem(copied); problems != "" {
		t.Error(problems)
	}
}
