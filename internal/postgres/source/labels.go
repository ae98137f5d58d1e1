package source

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// Replication does not send the alteration of a type. The source notices one by reading a table's
// definition from the catalog periodically, and comparing it with the previous one. That misses an
// enum value or a column that is added, used and altered between two readings, because the source
// never sees its earlier form. The changes still have that form, so a typeChecker compares each of
// them with the definition.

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
	index           int
	name            string
	fieldsAlteredBy int64      // the transaction that last altered a composite type in it, or 0
	checkLabels     labelCheck // nil if the column has no enum
}

func newTypeChecker(columns []column) (checker typeChecker) {
	for i, c := range columns {
		checkLabels := c.newLabelCheck(c.Type)
		if checkLabels == nil && c.FieldsAlteredBy == 0 {
			continue
		}
		checker = append(checker, columnChecker{
			index:           i,
			name:            c.Name,
			fieldsAlteredBy: c.FieldsAlteredBy,
			checkLabels:     checkLabels,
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
		case transaction <= c.fieldsAlteredBy:
			return fmt.Sprintf("a composite type in the column %s may have been altered after a change had used it",
				c.name)
		case c.checkLabels != nil && !c.checkLabels(text, transaction):
			return fmt.Sprintf("an enum value in the column %s may have been renamed after a change had used it",
				c.name)
		}
	}
	return ""
}

// forgetTypeChanges declares the enum values and composite types older than all changes that will
// be checked. The transaction ID 0 stands for that.
func (d *definition) forgetTypeChanges() {
	for i := range d.Columns {
		c := &d.Columns[i]
		c.FieldsAlteredBy = 0
		for oid, value := range c.EnumValues {
			value.LabeledBy = 0
			c.EnumValues[oid] = value
		}
	}
}

// inheritTypeChanges keeps the IDs of the transactions that altered the enum values and composite
// types which an earlier definition has. For the others, it sets SeenAt to the last transaction
// that has begun by now. An ID must not be read twice: the catalog has only 32 bits of it, so an
// old entry looks new again after each wraparound.
func (d *definition) inheritTypeChanges(earlier *definition) {
	lastTransaction := d.NextTransaction - 1
	for i := range d.Columns {
		c := &d.Columns[i]
		known := earlier.column(c.Number)
		switch {
		case known.FieldLayout == c.FieldLayout:
			// The fields have the same numbers and types. At most their names have changed, which
			// the text of a value does not show.
			c.FieldsAlteredBy = known.FieldsAlteredBy
			c.FieldsSeenAt = known.FieldsSeenAt
		case c.FieldsAlteredBy != 0:
			c.FieldsSeenAt = lastTransaction
		}
		for oid, value := range c.EnumValues {
			switch knownValue := known.EnumValues[oid]; {
			case knownValue.Version == value.Version: // the catalog's 32-bit form of LabeledBy
				value.LabeledBy = knownValue.LabeledBy
				value.SeenAt = knownValue.SeenAt
			case value.LabeledBy != 0:
				value.SeenAt = lastTransaction
			}
			c.EnumValues[oid] = value
		}
	}
}

// newDoubtChecker returns a stricter checker than newTypeChecker, whose problems are only logged as
// warnings and do not stop the table. It allows for transactions that commit out of the order of
// their IDs: one can begin before a change and alter a type after it. So it passes only the changes
// that began after the source had seen the type. That holds for all transactions above last.
func newDoubtChecker(columns []column) (_ typeChecker, last int64) {
	columns = slices.Clone(columns)
	for i := range columns {
		c := &columns[i]
		c.FieldsAlteredBy = c.FieldsSeenAt
		last = max(last, c.FieldsAlteredBy)
		values := maps.Clone(c.EnumValues)
		for oid, value := range values {
			value.LabeledBy = c.lastDoubtfulUse(oid)
			values[oid] = value
			last = max(last, value.LabeledBy)
		}
		c.EnumValues = values
	}
	return newTypeChecker(columns), last
}

// lastDoubtfulUse returns the last transaction in which the label of the enum value V, which has
// the given OID, may have named another value W, or 0. The source notices the renaming of a value
// that it has seen, so W must have lost the label before the source first saw W. No transaction
// above W's SeenAt can therefore have used the label for W. If W was first seen later than V, it is
// no candidate, because V had the label by then.
func (c *column) lastDoubtfulUse(oid string) (last int64) {
	value := c.EnumValues[oid]
	if value.SeenAt == 0 {
		return 0
	}
	for otherOID, other := range c.EnumValues {
		isSibling := otherOID != oid && other.Type == value.Type
		if isSibling && other.SeenAt <= value.SeenAt {
			last = max(last, other.SeenAt)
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
	labeledBy := map[string]int64{}
	for _, value := range c.EnumValues {
		if value.Type == oid {
			labeledBy[value.Label] = value.LabeledBy
		}
	}
	return func(label []byte, transaction int64) bool {
		labeling, isKnown := labeledBy[string(label)]
		return isKnown && labeling < transaction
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
