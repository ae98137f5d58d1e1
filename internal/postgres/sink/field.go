package sink

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// A field describes the PostgreSQL type of a column, or of a part of another field: a member of a
// composite type, a bound of a range or an element of an array.
type field struct {
	Name    string // empty unless it is a column, or a field of a composite type
	Number  int16  // its position in the table or the type (pg_attribute.attnum)
	IsArray bool

	// These describe the underlying type: for a domain its base type, and for an array its element
	// type.
	BuiltInName   string // such as int4; empty if the type is not built in
	BaseOID       uint32
	BaseKind      string // one of the kinds below, or another pg_type.typtype
	UnboundedType string // in SQL, without the modifier
	BoundedType   string // in SQL, with the modifier
	Modifier      int32  // the length or the precision, or -1
	BaseDelimiter string // between the elements of an array
	// IsAmbiguous says that equal values can have different texts, such as 1.0 and 1.00.
	IsAmbiguous bool

	parts []field
}

// The kinds of types that have parts. The comments name those parts.
const (
	kindComposite   = "c" // its fields
	kindRange       = "r" // its two bounds
	kindMultirange  = "m" // one range, which stands for all
	kindNestedArray = "a" // one element; it is the element of another array, by way of a domain
)

// fieldValues and fieldJoins read a field from a row of pg_attribute.
const (
	// fieldValues selects the exported members of field, in order. fieldJoins supplies base and b
	// for it, by following domains (typtype d) and one level of array down to the underlying type.
	fieldValues = `attname::text, attnum, base.is_array,
  CASE WHEN b.typnamespace = 'pg_catalog'::regnamespace THEN b.typname::text ELSE '' END,
  base.oid, CASE WHEN b.typinput = 'array_in'::regproc THEN 'a' ELSE b.typtype::text END,
  format_type(base.oid, -1), format_type(base.oid, base.modifier), base.modifier, b.typdelim::text,
  b.typname IN ('citext', 'interval', 'jsonb', 'float4', 'float8')
    OR (b.typname IN ('numeric', 'bpchar') AND base.modifier = -1)
    OR EXISTS (SELECT FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic)`

	fieldJoins = `
CROSS JOIN LATERAL (
  WITH RECURSIVE step (depth, oid, modifier, is_array) AS (
    SELECT 0, atttypid, atttypmod, false
    UNION ALL
    SELECT depth + 1, CASE WHEN typtype = 'd' THEN typbasetype ELSE typelem END, greatest(modifier, typtypmod),
      is_array OR typtype <> 'd'
    FROM step JOIN pg_type USING (oid) WHERE typtype = 'd' OR (typinput = 'array_in'::regproc AND NOT is_array))
  SELECT * FROM step ORDER BY depth DESC LIMIT 1) base
JOIN pg_type b ON b.oid = base.oid`
)

// partsQuery returns the parts of the type $1 with the modifier $2.
const partsQuery = `
SELECT ` + fieldValues + `
FROM (
  SELECT attname, attnum, atttypid, atttypmod, attcollation FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
  WHERE t.oid = $1 AND attnum > 0 AND NOT attisdropped
  UNION ALL SELECT '', bound::int2, rngsubtype, -1, rngcollation FROM pg_range, generate_series(1, 2) bound
  WHERE rngtypid = $1
  UNION ALL SELECT '', 1::int2, rngtypid, -1, 0 FROM pg_range WHERE rngmultitypid = $1
  UNION ALL SELECT '', 1::int2, typelem, $2::int, typcollation FROM pg_type WHERE oid = $1 AND typelem <> 0) a` +
	fieldJoins + `
ORDER BY attnum`

// describeNestedTypes sets f.parts, at any depth. No type can contain itself.
func (f *field) describeNestedTypes(ctx context.Context, conn *pgx.Conn) (err error) {
	if !slices.Contains([]string{kindComposite, kindRange, kindMultirange, kindNestedArray}, f.BaseKind) {
		return nil
	}
	rows, _ := conn.Query(ctx, partsQuery, f.BaseOID, f.Modifier) // CollectRows returns the error
	if f.parts, err = pgx.CollectRows(rows, pgx.RowToStructByPos[field]); err != nil {
		return fmt.Errorf("describe the type %s: %w", f.UnboundedType, err)
	}
	for i := range f.parts {
		if err := f.parts[i].describeNestedTypes(ctx, conn); err != nil {
			return err
		}
	}
	return nil
}

func (f *field) quotedName() string { return pgx.Identifier{f.Name}.Sanitize() }

func (f *field) hasAmbiguousText() bool {
	return f.IsAmbiguous || slices.ContainsFunc(f.parts, func(part field) bool { return part.hasAmbiguousText() })
}

// addNumbers adds the numbers of the field and its named parts, with keys such as "address"."city".
func (f *field) addNumbers(numbers map[string]int16, path string) {
	if f.Name != "" {
		numbers[path] = f.Number
	}
	for _, part := range f.parts {
		if part.Name == "" {
			part.addNumbers(numbers, path)
		} else {
			part.addNumbers(numbers, path+"."+part.quotedName())
		}
	}
}
