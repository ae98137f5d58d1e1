package source

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/postgres"
)

//go:embed definition.sql
var definitionQuery string

// TableName names a table as the catalog spells it, without quotes.
type TableName struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
}

// ParseTableName reads "schema.table", or "table" for one in the schema public.
func ParseTableName(text string) (TableName, error) {
	schema, table, isQualified := strings.Cut(text, ".")
	if !isQualified {
		schema, table = "public", text
	}
	if schema == "" || table == "" {
		return TableName{}, fmt.Errorf("invalid table name %q; write schema.table", text)
	}
	return TableName{schema, table}, nil
}

func (n TableName) String() string { return n.Schema + "." + n.Table }

func (n TableName) quoted() string { return pgx.Identifier{n.Schema, n.Table}.Sanitize() }

// A definition is what the catalog says about a table. Some statements change a table's rows, or which
// changes are sent, without sending anything. Comparing two definitions reveals them. OIDs and the
// transaction IDs of catalog rows also reveal a statement that was undone in between.
type definition struct {
	OID         uint32            `json:"oid"`
	Kind        string            `json:"kind"` // pg_class.relkind
	IsPartition bool              `json:"isPartition,omitempty"`
	Attributes  int               `json:"attributes"`          // the highest column number ever used
	Columns     []column          `json:"columns"`             // without the generated ones
	Generated   map[string]string `json:"generated,omitempty"` // "s" for stored or "v" for virtual, by name
	Key         *primaryKey       `json:"key"`
	Parts       []part            `json:"parts"`
	Membership  membership        `json:"membership"`

	// NextTransaction is a 64-bit transaction ID that is above those of all that have begun to write.
	NextTransaction int64 `json:"nextTransaction"`

	IsReadable     bool `json:"isReadable"`
	IsOwned        bool `json:"isOwned"`
	HasRowSecurity bool `json:"hasRowSecurity,omitempty"`
}

type column struct {
	Number          int    `json:"number"`
	Name            string `json:"name"`
	Type            uint32 `json:"type"`
	Base            uint32 `json:"base"` // Type without domains; of the elements if IsArray
	IsArray         bool   `json:"isArray,omitempty"`
	Modifier        *int32 `json:"modifier,omitempty"`        // the length or precision of Base, as in atttypmod
	HasObjectNames  bool   `json:"hasObjectNames,omitempty"`  // it contains a type such as regclass
	HasMilliseconds bool   `json:"hasMilliseconds,omitempty"` // a time of precision 3 or less
	Version         string `json:"version"`                   // the transaction that last altered it
	HasInitialValue bool   `json:"hasInitialValue,omitempty"` // it was added with a default

	// These describe the types within Type, at any depth. Altering one changes the text of stored values.
	EnumValues  map[string]enumValue `json:"enumValues,omitempty"` // by OID
	FieldLayout string               `json:"fields,omitempty"`     // the numbers and types of composite fields
	// FieldsAlteredBy and FieldsSeenAt are as LabeledBy and SeenAt of an enumValue, for the field
	// that was altered last.
	FieldsAlteredBy int64 `json:"fieldsSince,omitempty"`
	FieldsSeenAt    int64 `json:"fieldsSeen,omitempty"`
	// Types has by OID the types that are enums or consist of other types.
	Types map[uint32]containedType `json:"types,omitempty"`
}

type enumValue struct {
	Type    uint32 `json:"type"`
	Label   string `json:"label"`
	Version string `json:"version"` // the transaction that added or last renamed it
	// LabeledBy is Version as a 64-bit ID. If a streamed row has this label and its transaction ID
	// is not higher, the label may have named another value then. The source then stops the table:
	// it skips its changes until an operator has it copied again. It is 0 if the value is as CREATE
	// TYPE has written it, or older than the snapshot from which the table's rows were copied to
	// the topic.
	LabeledBy int64 `json:"since,omitempty"`
	// SeenAt is the last transaction that had begun when the source first saw the value, or 0 if
	// LabeledBy is 0. Transactions need not commit in the order of their IDs, so a row from a
	// transaction up to SeenAt may still be older than the label. For such a row, the source only
	// logs a warning.
	SeenAt int64 `json:"seen,omitempty"`
}

type primaryKey struct {
	OID          uint32 `json:"oid"`
	Columns      []int  `json:"columns"` // their numbers
	IsDeferrable bool   `json:"isDeferrable,omitempty"`
}

// A part is the table itself or one of its partitions, at any level.
type part struct {
	OID        uint32 `json:"oid"`
	Name       string `json:"name"` // quoted
	Kind       string `json:"kind"`
	File       uint32 `json:"file"`               // changes with TRUNCATE and with each rewrite
	Version    string `json:"version"`            // the transaction that last altered it
	AttachedBy string `json:"attached,omitempty"` // the transaction that made it a partition
	IsLogged   bool   `json:"isLogged"`
	Identity   string `json:"identity"`       // pg_class.relreplident
	Rows       int64  `json:"rows,omitempty"` // an estimate

	// HasLargeValues says that it has a TOAST table. Replication omits a value in there from an
	// update that does not change it, unless the replica identity is FULL.
	HasLargeValues bool `json:"hasLargeValues,omitempty"`

	Parent uint32 `json:"parent,omitempty"` // the OID of the part of which it is a partition
	// EmptyAt is the end of the WAL when the source found this newly attached partition empty, or 0.
	EmptyAt pglogrepl.LSN `json:"emptyAt,omitempty"`
	// AttachedBy64 is AttachedBy as a 64-bit ID, or 0 if the partition is older than the snapshot
	// from which the table's rows were copied.
	AttachedBy64 int64 `json:"since,omitempty"`
}

// membership is a table's entry in the publication. It is zero if there is none.
type membership struct {
	Version    string `json:"version"`
	IsFiltered bool   `json:"isFiltered,omitempty"` // by rows or columns
}

const (
	kindTable       = "r"
	kindPartitioned = "p"

	identityKey  = "d"
	identityFull = "f"
)

// readDefinition returns nil if there is no such table.
func readDefinition(ctx context.Context, db *pgx.Conn, name TableName, publication string) (*definition, error) {
	var d definition
	err := db.QueryRow(ctx, definitionQuery, name.Schema, name.Table, publication).Scan(&d)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the definition of %s: %w", name, err)
	}
	return &d, nil
}

// keyIndexes returns the index in Columns of each key column, or -1 for a generated one.
func (d *definition) keyIndexes() (indexes []int) {
	for _, number := range d.Key.Columns {
		indexes = append(indexes, slices.IndexFunc(d.Columns, func(c column) bool { return c.Number == number }))
	}
	return indexes
}

// part returns nil if the table has no such part.
func (d *definition) part(oid uint32) *part {
	i, isFound := slices.BinarySearchFunc(d.Parts, oid, func(p part, oid uint32) int { return int(p.OID) - int(oid) })
	if !isFound {
		return nil
	}
	return &d.Parts[i]
}

func (d *definition) estimateRows() (rows int64) {
	for _, p := range d.Parts {
		if p.Kind == kindTable {
			rows += p.Rows
		}
	}
	return rows
}

// incompatibility says why a topic that matched the table under d may not match it under next, or
// returns "". The caller judges added and rewritten partitions, for which it needs more than the catalog.
func (d *definition) incompatibility(next *definition) string {
	switch {
	case next == nil:
		return "it was dropped or renamed"
	case next.OID != d.OID:
		return "it was replaced by another table of the same name"
	case next.Membership != d.Membership:
		return "the publication was altered, so changes may have been left out"
	case next.IsPartition:
		return "it has become a partition"
	case d.mayHaveBeenPartition(next):
		return "all its columns were altered, as when a table is attached as a partition and detached again"
	case next.Key == nil || next.Key.OID != d.Key.OID:
		return "its primary key was dropped or replaced"
	}
	for _, p := range d.Parts {
		if now := next.part(p.OID); now == nil || now.AttachedBy != p.AttachedBy {
			return fmt.Sprintf("the partition %s was detached or dropped", p.Name)
		}
	}
	for _, p := range next.Parts {
		if !p.isInWAL() {
			return fmt.Sprintf("%s is unlogged or foreign, so its changes are not sent", p.Name)
		}
	}
	return d.columnIncompatibility(next)
}

// mayHaveBeenPartition reports whether the catalog entries of the table and of all its columns were
// rewritten, as ATTACH PARTITION does. The changes of a partition are sent as those of its parent.
func (d *definition) mayHaveBeenPartition(next *definition) bool {
	isRewritten := func(c, now column) bool { return c.Version != now.Version }
	kept := next.Columns[:min(len(d.Columns), len(next.Columns))]
	return next.part(d.OID).Version != d.part(d.OID).Version && slices.EqualFunc(d.Columns, kept, isRewritten)
}

func (p part) isInWAL() bool { return p.IsLogged && (p.Kind == kindTable || p.Kind == kindPartitioned) }

func (d *definition) columnIncompatibility(next *definition) string {
	// VACUUM FULL and TRUNCATE also replace the files, but they alter no column.
	isRewritten := d.rewrittenPart(next) != nil
	for i, c := range d.Columns {
		if i >= len(next.Columns) || next.Columns[i].Number != c.Number || next.Columns[i].Name != c.Name {
			return fmt.Sprintf("the column %s was dropped or renamed", c.Name)
		}
		now := next.Columns[i]
		// Debezium's envelope has times of precision 3 or less in milliseconds, and others in
		// microseconds. Crossing that boundary changes how the existing rows would be written.
		if now.Type != c.Type || now.HasMilliseconds != c.HasMilliseconds {
			return fmt.Sprintf("the type of the column %s was changed", c.Name)
		}
		if isRewritten && now.Version != c.Version {
			return fmt.Sprintf("the column %s was altered and the table was rewritten", c.Name)
		}
		if now.FieldLayout != c.FieldLayout {
			return fmt.Sprintf("a composite type in the column %s has gained or lost a field", c.Name)
		}
		for oid, value := range c.EnumValues {
			switch current := now.EnumValues[oid]; {
			case current.Label != value.Label:
				return fmt.Sprintf("the value %s of the column %s was renamed", value.Label, c.Name)
			case current.Version != value.Version:
				return fmt.Sprintf("the value %s of the column %s was renamed and renamed back, "+
					"or ADD VALUE has renumbered its enum", value.Label, c.Name)
			}
		}
	}
	for _, added := range next.Columns[len(d.Columns):] {
		wasGenerated := added.Number <= d.Attributes || d.Generated[added.Name] != ""
		if added.HasInitialValue || isRewritten || wasGenerated {
			return fmt.Sprintf("the column %s was added, and existing rows may have a value in it", added.Name)
		}
	}
	// Changes name their columns, so the values of a dropped column would pass for those of a new one.
	addedCount := len(next.Columns) - len(d.Columns)
	if addedCount > 0 && next.Attributes-d.Attributes > addedCount {
		return "a column was added and dropped, and a new one may have its name"
	}
	return ""
}

// wasFoundEmptyAfter reports whether a partition, or one above it, was found empty after a commit.
func (d *definition) wasFoundEmptyAfter(partition uint32, commit pglogrepl.LSN) bool {
	for p := d.part(partition); p != nil; p = d.part(p.Parent) {
		if commit < p.EmptyAt {
			return true
		}
	}
	return false
}

// rewrittenPart returns a part that has another file in next, or nil. next must have all parts of d.
func (d *definition) rewrittenPart(next *definition) *part {
	for i, p := range d.Parts {
		if next.part(p.OID).File != p.File {
			return &d.Parts[i]
		}
	}
	return nil
}

// column returns the column with a number, or a zero one if there is none.
func (d *definition) column(number int) column {
	i := slices.IndexFunc(d.Columns, func(c column) bool { return c.Number == number })
	if i < 0 {
		return column{}
	}
	return d.Columns[i]
}

// isSame reports whether next need not be stored in the place of d. It compares the stored forms, so
// it also notices a field that an earlier build has not stored.
func (d *definition) isSame(next *definition) bool {
	return bytes.Equal(d.encodeWithoutCounters(), next.encodeWithoutCounters())
}

// encodeWithoutCounters leaves out the fields that change although the table is not altered.
func (d *definition) encodeWithoutCounters() []byte {
	stable := *d
	stable.NextTransaction = 0
	stable.Parts = slices.Clone(d.Parts)
	for i := range stable.Parts {
		stable.Parts[i].Rows = 0
	}
	encoded, _ := json.Marshal(stable) // it has no type that can fail
	return encoded
}

// objectNameWarnings has a warning for each column with a type such as regclass, unless known has it
// too. Such a column stores an OID and shows the object's current name.
func (d *definition) objectNameWarnings(name TableName, known *definition) (warnings postgres.Findings) {
	for _, c := range d.Columns {
		if !c.HasObjectNames || known.column(c.Number).HasObjectNames {
			continue
		}
		warnings = append(warnings, postgres.Finding{
			Problem: fmt.Sprintf("the column %s of %s shows the names of database objects, "+
				"and its topic keeps the old name of one that is renamed or dropped", c.Name, name),
			Remedy:    "give the column the type text or oid, or resync the table after each such statement",
			IsWarning: true,
		})
	}
	return warnings
}

// widenTransaction returns the 64-bit ID of a transaction, given that of another one that is less than
// 2^31 away.
func widenTransaction(xid uint32, near int64) int64 { return near + int64(int32(xid-uint32(near))) }
