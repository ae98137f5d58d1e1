package sink

import (
	"fmt"
	"slices"
	"strings"
)

// changedByType returns an SQL condition that holds if PostgreSQL would silently round or cut a
// value to fit the column, or "" if it never does. text is an SQL expression for the value's text.
// allowRounding accepts the rounding of numbers and times, but not the cutting of text.
func (c *column) changedByType(text string, allowRounding bool) string {
	condition := c.scalarChanged(allowRounding)
	if c.IsArray && condition != "" {
		return fmt.Sprintf("EXISTS (SELECT FROM (SELECT unnest(%s::text[]) AS element) elements WHERE %s)",
			text, strings.ReplaceAll(condition, "@", "element"))
	}
	return strings.ReplaceAll(condition, "@", text)
}

// scalarChanged is changedByType for a value that is no array, with @ in the place of its text.
func (c *column) scalarChanged(allowRounding bool) string {
	var conditions []string
	isText := slices.Contains([]string{"varchar", "bpchar", "bit", "varbit", "name", "char"}, c.BuiltInName)
	if c.BuiltInName == "" || (allowRounding && !isText) {
		return ""
	}
	if c.Modifier != -1 { // the type has a length or a precision, which only BoundedType includes
		conditions = append(conditions, fmt.Sprintf("@::%s <> @::%s", c.UnboundedType, c.BoundedType))
	}
	const belowMicroseconds = `@ ~ '\.\d{6}0*[1-9]'`
	switch c.BuiltInName {
	case "name", "char": // these cut a long text without an error
		conditions = append(conditions, "@::"+c.UnboundedType+"::text <> @")
	case "float4":
		// A number passes if the real prints as the same number, like 0.1, or if it is that real
		// widened to a double, like 0.10000000149011612.
		conditions = append(conditions, "@::real::text::numeric <> @::numeric AND @::real <> @::float8")
	case "float8":
		// A number passes if the double prints as the same number. One with a point or an exponent
		// also passes with up to 17 significant digits, because some programs print every double
		// with 17. One with neither is taken for an exact integer.
		conditions = append(conditions, `@::float8::text::numeric <> @::numeric
			AND (@ !~ '[.eE]' OR length(btrim(regexp_replace(@, '[eE].*|\D', '', 'g'), '0')) > 17)`)
	case "money": // rounds to cents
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
	return strings.Join(conditions, " OR ")
}
