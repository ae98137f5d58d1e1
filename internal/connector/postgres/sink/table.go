package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// table is the definition of a table that the sink writes.
type table struct {
	oid       uint32
	name      string // qualified and quoted
	version   string // the transaction that last wrote its row in pg_class
	isCreated bool   // by a sink, which keeps its columns like those of the source
	columns   []column
	byName    map[string]int // indexes of columns, also by their names in Avro
	key       []int          // indexes of the columns of the primary key, or of what keyIndex puts in its place
}

// column is a row of columnsQuery.
type column struct {
	Name         string
	Number       int16 // pg_attribute.attnum, which a renamed column keeps
	DeclaredType string
	IsArray      bool

	// These describe the underlying type: for a domain its base type, and for an array its element
	// type.
	BuiltInName   string // such as int4; empty if the type is not built in
	UnboundedType string // in SQL, without the modifier
	BoundedType   string // in SQL, with the modifier
	Modifier      int32  // the length or the precision, or -1
	BaseDelimiter string // between the elements of an array

	// Type is the SQL type to which the text of a value is cast. It has no length or precision, because
	// an explicit cast would cut the value.
	Type      string
	Collation string // a COLLATE clause, or empty

	InitialText []byte // what ADD COLUMN has given the rows that existed, or nil
	IsNotNull   bool
	HasDefault  bool
	IsDynamic   bool // the default calls a function, such as now()
	IsIdentity  bool
	IsReadOnly  bool   // generated, or an identity that an update cannot set
	IsGenerated bool   // computed from other columns
	KeyEquals   string // the equality operator of the primary key's index, or empty for other columns
}

// tableQuery returns the first members of table for $1, if it is an ordinary (r) or partitioned (p)
// table. $2 is createdComment.
const tableQuery = `
SELECT c.oid, format('%I.%I', nspname, relname), c.xmin::text,
  EXISTS (SELECT FROM pg_description WHERE objoid = c.oid AND description = $2)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = to_regclass($1) AND relkind IN ('r', 'p')`

// keyIndex is a subquery for the index that identifies the rows of the table with the OID $1. The
// source chooses the keys of its records in the same way.
const keyIndex = `(SELECT * FROM pg_index WHERE indrelid = $1::oid AND (indisreplident OR indisprimary)
  ORDER BY indisreplident DESC LIMIT 1)`

// columnsQuery returns the members of column, in order, for each column of the table with the OID
// $1. A modifier is a length or a precision, and is -1 if there is none. attidentity a is GENERATED
// ALWAYS, and strategy 3 of a B-tree index is equality. base follows domains (typtype d) and one
// level of array down to the underlying type. funcformat 0 and 3 are calls, as opposed to casts.
const columnsQuery = `
SELECT attname::text, attnum, format_type(atttypid, atttypmod), base.is_array,
  CASE WHEN b.typnamespace = 'pg_catalog'::regnamespace THEN b.typname::text ELSE '' END,
  format_type(base.oid, -1), format_type(base.oid, base.modifier), base.modifier, b.typdelim::text,
  CASE WHEN base.modifier = -1 THEN format_type(atttypid, -1)
    ELSE format_type(base.oid, -1) || CASE WHEN base.is_array THEN '[]' ELSE '' END END,
  CASE WHEN attcollation IN (0, 100 /* default */) THEN '' ELSE ' COLLATE ' || attcollation::regcollation END,
  (SELECT (attmissingval::text::text[])[1] FROM pg_attribute WHERE attname = a.attname
    AND attrelid = (SELECT coalesce(min(relid::oid), $1) FROM pg_partition_tree($1::oid) WHERE isleaf)),
  attnotnull,
  atthasdef OR attidentity <> '' OR declared.typdefault IS NOT NULL,
  EXISTS (SELECT FROM pg_attrdef
    WHERE adrelid = attrelid AND adnum = attnum AND adbin::text ~ 'SQLVALUEFUNCTION|:funcformat [03]'),
  attidentity <> '',
  attgenerated <> '' OR (attidentity = 'a' AND key.equals IS NULL AND i.indrelid IS NOT NULL),
  attgenerated <> '',
  coalesce(key.equals, '')
FROM pg_attribute a
JOIN pg_type declared ON declared.oid = atttypid
CROSS JOIN LATERAL (
  WITH RECURSIVE step (depth, oid, modifier, is_array) AS (
    SELECT 0, atttypid, atttypmod, false
    UNION ALL
    SELECT depth + 1, CASE WHEN typtype = 'd' THEN typbasetype ELSE typelem END, greatest(modifier, typtypmod),
      is_array OR typtype <> 'd'
    FROM step JOIN pg_type USING (oid) WHERE typtype = 'd' OR (typinput = 'array_in'::regproc AND NOT is_array))
  SELECT * FROM step ORDER BY depth DESC LIMIT 1) base
JOIN pg_type b ON b.oid = base.oid
LEFT JOIN ` + keyIndex + ` i ON true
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
	t := &table{}
	if err := t.scan(conn.QueryRow(ctx, tableQuery, name, createdComment)); err != nil || t.oid == 0 {
		return nil, err
	}
	rows, _ := conn.Query(ctx, columnsQuery, t.oid) // scanColumns returns the error
	if err := t.scanColumns(rows); err != nil {
		return nil, err
	}
	return t, nil
}

// queueDescription makes t the current definition of a known table. That is valid only if t gets the
// same OID.
func (t *table) queueDescription(statements *pgx.Batch, known *table) {
	statements.Queue(tableQuery, known.name, createdComment).QueryRow(t.scan)
	statements.Queue(columnsQuery, known.oid).Query(t.scanColumns)
}

// scan reads the result of tableQuery. It leaves the OID 0 if there is no such table.
func (t *table) scan(row pgx.Row) error {
	err := row.Scan(&t.oid, &t.name, &t.version, &t.isCreated)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return err
}

// scanColumns reads the result of columnsQuery.
func (t *table) scanColumns(rows pgx.Rows) (err error) {
	if t.columns, err = pgx.CollectRows(rows, pgx.RowToStructByPos[column]); err != nil {
		return err
	}
	t.byName = map[string]int{}
	// If columns share a lossy name, it is that of the oldest, because later ones get escaped names.
	for i, c := range slices.Backward(t.columns) {
		t.byName[postgres.LossyAvroName(c.Name)] = i
	}
	for i, c := range t.columns {
		t.byName[postgres.AvroName(c.Name)] = i
	}
	for i, c := range t.columns {
		t.byName[c.Name] = i
		if c.isKey() {
			t.key = append(t.key, i)
		}
	}
	return nil
}

func (t *table) hasKey() bool { return len(t.key) > 0 }

func (t *table) mode() string {
	if t.hasKey() {
		return "upsert"
	}
	return "append"
}

func (c *column) quotedName() string { return pgx.Identifier{c.Name}.Sanitize() }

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
