package schemaformat

import (
	"cmp"
	"math"
	"strconv"
)

// A valueRange has the numbers that a type can hold.
type valueRange struct {
	lowest  int64
	highest uint64
}

// rangeOf returns the range of an integer or a bool, and the zero range for any other type.
func rangeOf(t protoType) valueRange {
	if t.symbol.enum != nil { // a reader keeps the values that it does not know
		return valueRange{math.MinInt32, math.MaxInt32}
	}
	switch t.name {
	case "bool":
		return valueRange{0, 1}
	case "int32", "sint32", "sfixed32":
		return valueRange{math.MinInt32, math.MaxInt32}
	case "int64", "sint64", "sfixed64":
		return valueRange{math.MinInt64, math.MaxInt64}
	case "uint32", "fixed32":
		return valueRange{0, math.MaxUint32}
	case "uint64", "fixed64":
		return valueRange{0, math.MaxUint64}
	}
	return valueRange{}
}

// compareValues checks two types with the same encoding. A reader casts a number that does not fit.
func (c protoChecker) compareValues(reader, writer protoType, at *path) []problem {
	if reader.name == "string" && writer.name == "bytes" {
		return c.misreadingf(at, "%s expects UTF-8 in a string, but %s writes any bytes", c.reader, c.writer)
	}
	read, written := rangeOf(reader), rangeOf(writer)
	if enum := writer.symbol.enum; enum != nil && reader.symbol.enum == nil {
		c.spend(len(enum.GetValue()))
		written = valueRange{}
		for _, v := range enum.GetValue() {
			written.lowest = min(written.lowest, int64(v.GetNumber()))
			written.highest = max(written.highest, uint64(max(v.GetNumber(), 0)))
		}
	}
	if written.lowest < read.lowest || written.highest > read.highest {
		return c.misreadingf(at, "%s has the type %.200s, which would change some values of %.200s, which %s writes; "+
			"add a field with a new number instead", c.reader, reader.name, writer.name, c.writer)
	}
	return nil
}

// compareLabels checks how often a field may occur. A repeated field can read a single value of any type.
func (c protoChecker) compareLabels(reader, writer protoField, at *path) []problem {
	switch {
	case writer.label == "repeated" && reader.label != "repeated":
		return c.misreadingf(at, "field %d is repeated in %s, but %s would lose values, because it expects one",
			reader.GetNumber(), c.writer, c.reader)
	case reader.label == "required" && writer.label != "required":
		return c.misreadingf(at, "%s requires field %d, which %s may leave out", c.reader, reader.GetNumber(), c.writer)
	}
	return nil
}

// compareDefaults checks what an absent field of proto2 stands for.
func (c protoChecker) compareDefaults(reader, writer protoField, at *path) []problem {
	isAlwaysWritten := writer.label == "required"
	read, written := defaultOf(reader), defaultOf(writer)
	if isAlwaysWritten || reader.label == "repeated" {
		return nil
	}
	if read == "" && written == "" {
		return c.compareFirstValues(reader, writer, at)
	}
	if read == written {
		return nil
	}
	isImplicitEnumValue := reader.GetTypeName() != "" && (read == "" || written == "")
	if isImplicitEnumValue { // the first one, which may be the same
		return nil
	}
	return c.misreadingf(at, "the default is %.200s in %s, but %.200s in %s, and records do not contain it",
		cmp.Or(read, "zero"), c.reader, cmp.Or(written, "zero"), c.writer)
}

// compareFirstValues checks the implicit default of an enum, which in proto2 may have any number.
func (c protoChecker) compareFirstValues(reader, writer protoField, at *path) []problem {
	read := c.readerSchema.typeOf(reader.fieldProto).symbol.enum.GetValue()
	written := c.writerSchema.typeOf(writer.fieldProto).symbol.enum.GetValue()
	if len(read) == 0 || len(written) == 0 || read[0].GetNumber() == written[0].GetNumber() {
		return nil
	}
	return c.misreadingf(at, "the default is %.200s in %s, but %.200s in %s; keep the first value of the enum first",
		read[0].GetName(), c.reader, written[0].GetName(), c.writer)
}

// defaultOf returns the default of a field in one spelling, and "" for none or the zero value.
func defaultOf(f protoField) string {
	text := ""
	for _, o := range pseudoOptions(f.fieldProto) {
		if o.name == "default" {
			text = o.value
		}
	}
	for _, o := range f.GetOptions().GetUninterpretedOption() {
		if len(o.GetName()) == 1 && o.GetName()[0].GetNamePart() == "default" {
			text = uninterpretedValue(o)
		}
	}
	if number, err := strconv.ParseFloat(text, 64); err == nil {
		text = strconv.FormatFloat(number, 'g', -1, 64)
	}
	if text == "0" || text == "false" || text == `""` {
		return ""
	}
	return text
}
