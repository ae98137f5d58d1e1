package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// table is the definition of a table that the sink writes.
type table struct {
	name string // qualified and quoted
	// files identifies the files of the table and its partitions. TRUNCATE replaces them.
	files   string
	columns []column
	byName  map[string]int // indexes of columns
	key     []int          // indexes of the columns of the primary key
}

// column is a row of columnsQuery.
type column struct {
	Name string
	// Type is the SQL type to which the text of a value is cast. It has no length or precision, because
	// an explicit cast would cut the value.
	Type      string
	Collation string // a COLLATE clause, or empty
	IsArray   bool

	// These describe the base type of a domain, and the elements of an array.
	Base          string // the name of a built-in type, such as int4, or empty
	BaseType      string // in SQL, without the modifier
	BoundedType   string // in SQL, with the modifier
	Modifier      int32  // the length or the precision, or -1
	BaseDelimiter string // between the elements of an array

	HasDefault  bool
	IsIdentity  bool
	IsReadOnly  bool   // generated, or an identity that an update cannot set
	IsGenerated bool   // computed from other columns
	KeyEquals   string // the equality operator of the primary key's index, or empty for other columns
}

const tableQuery = `
SELECT c.oid, format('%I.%I', nspname, relname), coalesce(pg_relation_filenode(c.oid)::text,
  (SELECT md5(string_agg(pg_relation_filenode(relid)::text, ',' ORDER BY relid)) FROM pg_partition_tree(c.oid)), '')
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = to_regclass($1) AND relkind IN ('r', 'p')`

const columnsQuery = `
SELECT attname::text,
  CASE WHEN base.modifier = -1 THEN format_type(atttypid, -1)
    ELSE format_type(base.oid, -1) || CASE WHEN base.is_array THEN '[]' ELSE '' END END,
  CASE WHEN attcollation = 0 THEN '' ELSE ' COLLATE ' || attcollation::regcollation END,
  base.is_array,
  CASE WHEN b.typnamespace = 'pg_catalog'::regnamespace THEN b.typname::text ELSE '' END,
  format_type(base.oid, -1), format_type(base.oid, base.modifier), base.modifier, b.typdelim::text,
  atthasdef OR attidentity <> '' OR declared.typdefault IS NOT NULL,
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
	err := conn.QueryRow(ctx, tableQuery, name).Scan(&oid, &t.name, &t.files)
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

func (c *column) isKey() bool { return c.KeyEquals != "" }

func (c *column) quotedName() string { return pgx.Identifier{c.Name}.Sanitize() }

// keyValue returns the SQL expression for a text as the primary key compares it.
func (c *column) keyValue(text string) string {
	if c.Modifier == -1 || c.IsArray {
		return fmt.Sprintf("(%s::%s%s)", text, c.Type, c.Collation)
	}
	return fmt.Sprintf("(%s::%s%s)", text, c.BoundedType, c.Collation)
}

// changedByType returns an SQL condition that holds if the column would store another value than the
// text says without raising an error, or "" if it never does.
func (c *column) changedByType(text string, allowRounding bool) string {
	var conditions []string
	isText := slices.Contains([]string{"varchar", "bpchar", "bit", "varbit", "name", "char"}, c.Base)
	if c.Base == "" || (allowRounding && !isText) {
		return ""
	}
	if c.Modifier != -1 {
		conditions = append(conditions, fmt.Sprintf("@::%s <> @::%s", c.BaseType, c.BoundedType))
	}
	const belowMicroseconds = `@ ~ '\.\d{6}0*[1-9]'`
	switch c.Base {
	case "name", "char":
		conditions = append(conditions, "@::"+c.BaseType+"::text <> @")
	case "float4": // the text may be the shortest for its value as a real or as a double
		conditions = append(conditions, "@::real::text::numeric <> @::numeric AND @::real <> @::float8")
	case "float8": // some programs always print 17 digits
		conditions = append(conditions, `@::float8::text::numeric <> @::numeric
			AND (@ !~ '[.eE]' OR length(btrim(regexp_replace(@, '[eE].*|\D', '', 'g'), '0')) > 17)`)
	case "money":
		conditions = append(conditions, `@ ~ '\.\d\d0*[1-9]'`)
	case "date": // drops a time
		conditions = append(conditions, "CASE WHEN @ ~ ':' THEN @::timestamp <> @::date END")
	case "timestamp": // drops an offset from UTC
		conditions = append(conditions, belowMicroseconds, "@::timestamp <> @::timestamptz::timestamp")
	case "time": // drops an offset from UTC, or a date
		conditions = append(conditions, belowMicroseconds, `@::time::timetz <> @::timetz OR @ ~ '^\d{4}-'`)
	case "timestamptz", "timetz", "interval":
		conditions = append(conditions, belowMicroseconds)
	}
	condition := strings.Join(conditions, " OR ")
	if c.IsArray && condition != "" {
		return fmt.Sprintf("EXISTS (SELECT FROM unnest(%s::text[]) element WHERE %s)",
			text, strings.ReplaceAll(condition, "@", "element"))
	}
	return strings.ReplaceAll(condition, "@", text)
}
