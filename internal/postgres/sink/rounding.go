package sink

import (
	"fmt"
	"slices"
	"strings"
)

// PostgreSQL silently rounds or cuts some values to fit a column. This file builds SQL conditions
// that detect that. In them, @ is a placeholder for the text of a value.

// A composite value or a range is a list in brackets, such as (1,"a ""b""",) or [1,5). These regular
// expressions match what hides a comma or a bracket in it.
const (
	escapedCharacter = `\\.`
	quotedText       = `"(?:[^"\\]|\\.|"")*"`
)

const (
	// splitList is a text[] of the items in a list, without their quotes and escapes. An empty item is NULL.
	splitList = `ARRAY(
  SELECT (
    SELECT string_agg(regexp_replace(regexp_replace(piece[1], '^"(.*)"$', '\1'), '\\(.)|"(")', '\1\2', 'g'), '')
    FROM regexp_matches(item[1], '[^"\\]+|` + escapedCharacter + `|` + quotedText + `', 'g') piece)
  FROM regexp_matches(substring(@ FROM '^\s*[[(](.*)[])]\s*$') || ',',
    '((?:[^,"\\]|` + escapedCharacter + `|` + quotedText + `)*),', 'g') item)`

	// splitMultirange is a text[] of the ranges in a multirange.
	splitMultirange = `ARRAY(
  SELECT range[1] FROM regexp_matches(@, '[[(](?:[^])"\\]|` + escapedCharacter + `|` + quotedText + `)*[])]', 'g') range)`

	splitArray = `@::text[]`
)

// changedByType returns an SQL condition that holds if PostgreSQL would silently store another
// value than the given one, or "" if the type never does that. f is the type of a column or of a
// part of one, and text is an SQL expression for the value's text. allowRounding accepts the
// rounding of numbers and times, but not the cutting of text.
func (f *field) changedByType(text string, allowRounding bool) string {
	// If f is an array, BaseKind is that of its elements, so this condition is for one element.
	var condition string
	switch f.BaseKind {
	case kindComposite, kindRange:
		condition = f.itemChanged(allowRounding)
	case kindMultirange:
		condition = anyElement(splitMultirange, f.parts[0].changedByType("@", allowRounding))
	case kindNestedArray: // an element that is itself an array, by way of a domain
		condition = anyElement(splitArray, f.parts[0].changedByType("@", allowRounding))
	default:
		condition = f.scalarChanged(allowRounding)
	}
	if f.IsArray {
		condition = anyElement(splitArray, condition)
	}
	return strings.ReplaceAll(condition, "@", text)
}

// anyElement returns an SQL condition that holds if condition does for any element of array, a
// text[].
func anyElement(array, condition string) string {
	if condition == "" {
		return ""
	}
	return fmt.Sprintf("EXISTS (SELECT FROM (SELECT unnest(%s) AS element) elements WHERE %s)",
		array, strings.ReplaceAll(condition, "@", "element"))
}

// itemChanged is changedByType for the members of a composite value or the bounds of a range.
func (f *field) itemChanged(allowRounding bool) string {
	var conditions []string
	for i, part := range f.parts {
		if condition := part.changedByType(fmt.Sprintf("(items[%d])", i+1), allowRounding); condition != "" {
			conditions = append(conditions, condition)
		}
	}
	if len(conditions) == 0 {
		return ""
	}
	// OFFSET keeps PostgreSQL from splitting the text again for each use of an item.
	return fmt.Sprintf("EXISTS (SELECT FROM (SELECT %s AS items OFFSET 0) list WHERE %s)",
		splitList, strings.Join(conditions, " OR "))
}

// scalarChanged is changedByType for a type without parts.
func (f *field) scalarChanged(allowRounding bool) string {
	var conditions []string
	isText := slices.Contains([]string{"varchar", "bpchar", "bit", "varbit", "name", "char"}, f.BuiltInName)
	if f.BuiltInName == "" || (allowRounding && !isText) {
		return ""
	}
	if f.Modifier != -1 { // the type has a length or a precision, which only BoundedType includes
		conditions = append(conditions, fmt.Sprintf("@::%s <> @::%s", f.UnboundedType, f.BoundedType))
	}
	const belowMicroseconds = `@ ~ '\.\d{6}0*[1-9]'`
	switch f.BuiltInName {
	case "name", "char": // these cut a long text without an error
		conditions = append(conditions, "@::"+f.UnboundedType+"::text <> @")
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
