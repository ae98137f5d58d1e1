package sink

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// table is the definition of a table that the sink writes.
type table struct {
	name    string // qualified and quoted
	columns []column
	byName  map[string]int // indexes of columns
	key     []int          // indexes of the columns of the primary key
}

// column is a row of columnsQuery.
type column struct {
	field // the name and the underlying type
	// Type is the SQL type to which the text of a value is cast. It has no length or precision, because
	// an explicit cast would cut the value.
	Type      string
	Collation string // a COLLATE clause, or empty

	HasDefault  bool
	IsIdentity  bool
	IsReadOnly  bool   // generated, or an identity that an update cannot set
	IsGenerated bool   // computed from other columns
	KeyEquals   string // the equality operator of the primary key's index, or empty for other columns
}

// tableQuery returns the OID and the quoted name of $1, if it is an ordinary (r) or partitioned (p)
// table.
const tableQuery = `
SELECT c.oid, format('%I.%I', nspname, relname)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = to_regclass($1) AND relkind IN ('r', 'p')`

// columnsQuery returns the members of column, in order, for each column of the table with the OID
// $1. A modifier is a length or a precision, and is -1 if there is none. attidentity a is GENERATED
// ALWAYS, and strategy 3 of a B-tree index is equality.
const columnsQuery = `
SELECT ` + fieldValues + `,
  CASE WHEN base.modifier = -1 THEN format_type(atttypid, -1)
    ELSE format_type(base.oid, -1) || CASE WHEN base.is_array THEN '[]' ELSE '' END END,
  CASE WHEN attcollation = 0 THEN '' ELSE ' COLLATE ' || attcollation::regcollation END,
  atthasdef OR attidentity <> '' OR declared.typdefault IS NOT NULL,
  attidentity <> '',
  attgenerated <> '' OR (attidentity = 'a' AND key.equals IS NULL AND i.indrelid IS NOT NULL),
  attgenerated <> '',
  coalesce(key.equals, '')
FROM pg_attribute a
JOIN pg_type declared ON declared.oid = atttypid` + fieldJoins + `
LEFT JOIN pg_index i ON indrelid = attrelid AND indisprimary
LEFT JOIN LATERAL (
  SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS equals
  FROM generate_series(0, indnkeyatts - 1) n
  JOIN pg_opclass class ON class.oid = indclass[n]
  JOIN pg_amop ON amopfamily = opcfamily AND amoplefttype = opcintype AND amoprighttype = opcintype AND amopstrategy = 3
  JOIN pg_operator op ON op.oid = amopopr
  WHERE indkey[n] = attnum) key ON true
WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
ORDER BY attnum`

// describeTable returns nil if name is not that of a table.
func describeTable(ctx context.Context, conn *pgx.Conn, name string) (*table, error) {
	t := &table{byName: map[string]int{}}
	var oid uint32
	err := conn.QueryRow(ctx, tableQuery, name).Scan(&oid, &t.name)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	rows, _ := conn.Query(ctx, columnsQuery, oid) // CollectRows returns the error
	if t.columns, err = pgx.CollectRows(rows, pgx.RowToStructByPos[column]); err != nil {
		return nil, err
	}
	for i, c := range t.columns {
		if err := t.columns[i].describeNestedTypes(ctx, conn); err != nil {
			return nil, err
		}
		t.byName[c.Name] = i
		if c.isKey() {
			t.key = append(t.key, i)
		}
	}
	return t, nil
}

func (t *table) hasKey() bool { return len(t.key) > 0 }

func (t *table) mode() string {
	if t.hasKey() {
		return "upsert"
	}
	return "append"
}

// columnNumbers returns PostgreSQL's numbers (attnum) of the columns that records can fill, and of
// the members of their composite types, by name.
func (t *table) columnNumbers() map[string]int16 {
	numbers := map[string]int16{}
	for _, c := range t.columns {
		if !c.IsReadOnly {
			c.addNumbers(numbers, c.quotedName())
		}
	}
	return numbers
}

func (c *column) isKey() bool { return c.KeyEquals != "" }

// keyValue returns the SQL expression for a text as the primary key compares it.
func (c *column) keyValue(text string) string {
	// The stored key has been rounded to the precision of the column, which only BoundedType
	// includes.
	sqlType := c.BoundedType
	switch {
	case c.Modifier == -1:
		sqlType = c.Type
	case c.IsArray: // BoundedType is that of an element
		sqlType += "[]"
	}
	return fmt.Sprintf("(%s::%s%s)", text, sqlType, c.Collation)
}
