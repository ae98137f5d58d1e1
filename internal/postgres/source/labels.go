package source

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// Comparing definitions misses an enum value or a column that is added, used and altered between two
// comparisons, because the first one that sees it takes its final form for the only one. The changes
// still have the earlier form, so a typeChecker compares each of them with the definition.

// A containedType is the type of a column, or a type within it.
type containedType struct {
	Kind string `json:"kind"` // pg_type.typtype, or kindArray
	// Parts are the OIDs of the fields of a composite type, or else of the one type on which this one
	// is based. For a multirange, that is the type of its bounds.
	Parts []uint32 `json:"parts,omitempty"`
}

// The kinds of types that can contain an enum.
const (
	kindEnum       = "e"
	kindDomain     = "d"
	kindArray      = "a"
	kindComposite  = "c"
	kindRange      = "r"
	kindMultirange = "m"
)

// A labelCheck reports whether all enum labels in the text of a value are known, and older than the
// transaction that has written the value. A label that is not older may have named another value then.
type labelCheck func(text []byte, transaction int64) bool

// A typeChecker checks the rows of one table. It has an entry for each column that needs it.
type typeChecker []columnChecker

type columnChecker struct {
	index       int
	name        string
	fieldsSince int64      // as in column
	checkLabels labelCheck // nil if the column has no enum
}

func newTypeChecker(columns []column) (checker typeChecker) {
	for i, c := range columns {
		checkLabels := c.newLabelCheck(c.Type)
		if checkLabels == nil && c.FieldsSince == 0 {
			continue
		}
		checker = append(checker, columnChecker{
			index:       i,
			name:        c.Name,
			fieldsSince: c.FieldsSince,
			checkLabels: checkLabels,
		})
	}
	return checker
}

// problem says why the table may show other texts for a row than a transaction has sent, or returns "".
func (t typeChecker) problem(r row, transaction int64) string {
	for _, c := range t {
		text := r[c.index]
		switch {
		case text == nil:
		case transaction <= c.fieldsSince:
			return fmt.Sprintf("a composite type in the column %s may have been altered after a change had used it",
				c.name)
		case c.checkLabels != nil && !c.checkLabels(text, transaction):
			return fmt.Sprintf("an enum value in the column %s may have been renamed after a change had used it",
				c.name)
		}
	}
	return ""
}

// forgetAges declares the enum values and composite types older than all changes that will be checked.
func (d *definition) forgetAges() {
	for i := range d.Columns {
		c := &d.Columns[i]
		c.FieldsSince = 0
		for oid, value := range c.EnumValues {
			value.Since = 0
			c.EnumValues[oid] = value
		}
	}
}

// inheritAges keeps the ages of the enum values and composite types that an earlier definition has, and
// notes when the others were first seen. An age must not be read twice: the catalog has only 32 bits of
// a transaction ID, so an old entry looks new again after each wraparound.
func (d *definition) inheritAges(earlier *definition) {
	lastTransaction := d.NextTransaction - 1
	for i := range d.Columns {
		c := &d.Columns[i]
		known := earlier.column(c.Number)
		switch {
		case known.Fields == c.Fields: // a field can only have been renamed
			c.FieldsSince = known.FieldsSince
			c.FieldsSeen = known.FieldsSeen
		case c.FieldsSince != 0:
			c.FieldsSeen = lastTransaction
		}
		for oid, value := range c.EnumValues {
			switch knownValue := known.EnumValues[oid]; {
			case knownValue.Version == value.Version:
				value.Since = knownValue.Since
				value.Seen = knownValue.Seen
			case value.Since != 0:
				value.Seen = lastTransaction
			}
			c.EnumValues[oid] = value
		}
	}
}

// newDoubtChecker returns a checker that assumes the worst order of commits. A transaction can begin
// before a change and alter a type after it, so only a change that began after the source had seen the
// type is beyond doubt. The checker passes all transactions above last.
func newDoubtChecker(columns []column) (_ typeChecker, last int64) {
	columns = slices.Clone(columns)
	for i := range columns {
		c := &columns[i]
		c.FieldsSince = c.FieldsSeen
		last = max(last, c.FieldsSince)
		values := maps.Clone(c.EnumValues)
		for oid, value := range values {
			value.Since = c.lastDoubtfulUse(oid)
			values[oid] = value
			last = max(last, value.Since)
		}
		c.EnumValues = values
	}
	return newTypeChecker(columns), last
}

// lastDoubtfulUse returns the last transaction in which the label of an enum value may have named another
// value, or 0. That other value was renamed before the source first saw it, and before it saw this one.
func (c *column) lastDoubtfulUse(oid string) (last int64) {
	value := c.EnumValues[oid]
	if value.Seen == 0 {
		return 0
	}
	for otherOID, other := range c.EnumValues {
		isSibling := otherOID != oid && other.Type == value.Type
		if isSibling && other.Seen <= value.Seen {
			last = max(last, other.Seen)
		}
	}
	return last
}

// newLabelCheck returns the check for one of the column's types, or nil if that contains no enum.
func (c *column) newLabelCheck(oid uint32) labelCheck {
	t := c.Types[oid]
	if t.Kind == kindEnum {
		return c.newEnumCheck(oid)
	}
	parts := make([]labelCheck, len(t.Parts))
	hasEnum := false
	for i, part := range t.Parts {
		parts[i] = c.newLabelCheck(part)
		hasEnum = hasEnum || parts[i] != nil
	}
	switch {
	case !hasEnum:
		return nil
	case t.Kind == kindDomain:
		return parts[0]
	case t.Kind == kindComposite:
		return newCompositeCheck(parts)
	}
	return newListCheck(t.Kind, parts[0])
}

func (c *column) newEnumCheck(oid uint32) labelCheck {
	sinceByLabel := map[string]int64{}
	for _, value := range c.EnumValues {
		if value.Type == oid {
			sinceByLabel[value.Label] = value.Since
		}
	}
	return func(label []byte, transaction int64) bool {
		since, isKnown := sinceByLabel[string(label)]
		return isKnown && since < transaction
	}
}

// newCompositeCheck reads texts such as (1,,"a b"), in which a field without characters is NULL.
func newCompositeCheck(fields []labelCheck) labelCheck {
	var value []byte
	return func(text []byte, transaction int64) bool {
		for _, check := range fields {
			if len(text) == 0 {
				return false // the type had fewer fields
			}
			text = text[1:] // the opening parenthesis, or a comma
			var length int
			value, length = appendItem(value[:0], text, ",)")
			text = text[length:]
			if length > 0 && check != nil && !check(value, transaction) {
				return false
			}
		}
		return true
	}
}

// newListCheck reads an array such as [0:1]={a,NULL}, a range such as [a,) or empty, or a multirange
// such as {[a,b),[c,)}. All items of these have one type.
func newListCheck(kind string, check labelCheck) labelCheck {
	punctuation := "[](),"
	if kind == kindArray {
		punctuation = "{},"
	}
	var value []byte
	return func(text []byte, transaction int64) bool {
		switch {
		case kind == kindRange && string(text) == "empty":
			return true
		case kind == kindMultirange:
			text = bytes.Trim(text, "{}")
		case kind == kindArray && bytes.HasPrefix(text, []byte("[")):
			_, text, _ = bytes.Cut(text, []byte("="))
		}
		for {
			text = bytes.TrimLeft(text, punctuation)
			if len(text) == 0 {
				return true
			}
			var length int
			value, length = appendItem(value[:0], text, punctuation)
			isNull := kind == kindArray && string(text[:length]) == "NULL"
			if !isNull && !check(value, transaction) {
				return false
			}
			text = text[length:]
		}
	}
}

// appendItem appends the item with which text starts, and returns its length in text. An item is either
// quoted, or ends before the next punctuation.
func appendItem(dst, text []byte, punctuation string) (_ []byte, length int) {
	if bytes.HasPrefix(text, []byte(`"`)) {
		return appendUnquoted(dst, text)
	}
	length = bytes.IndexAny(text, punctuation)
	if length < 0 {
		length = len(text)
	}
	return append(dst, text[:length]...), length
}
