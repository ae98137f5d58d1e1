package schemaformat

import (
	"slices"

	"google.golang.org/protobuf/types/descriptorpb"
)

// compareFieldNumbers finds the fields that keep their names and change their numbers. A reader would
// see their values in another field, or not at all. That passes only if one schema reserves the number
// that it has given up, or keeps it for a deprecated field. That is how a field is replaced on purpose.
func (c protoChecker) compareFieldNumbers(reader, writer *messageProto, at *path) (problems []problem) {
	read, written := numbersByName(reader), numbersByName(writer)
	for _, f := range reader.GetField() {
		number, hasName := written[f.GetName()]
		if !hasName || number == read[f.GetName()] {
			continue
		}
		if !c.spend(len(reader.GetReservedRange()) + len(writer.GetReservedRange())) {
			return nil
		}
		// A number that a third field has had or gets is misread, whatever is reserved.
		isReplaced := reserves(writer, f.GetNumber()) || reserves(reader, number)
		isShared := c.hasNumber(writer, f.GetNumber()) || c.hasNumber(reader, number)
		isRetired := c.retires(writer, reader, f.GetNumber(), number) ||
			c.retires(reader, writer, number, f.GetNumber())
		if !isRetired && (!isReplaced || isShared) {
			problems = c.merge(problems, c.misreadingf(at.child(f.GetName()), "the field has the number %d in %s, "+
				"but %d in %s; keep its number, or reserve that and take an unused one",
				f.GetNumber(), c.reader, number, c.writer))
		}
	}
	return problems
}

// findReusedNumbers finds the fields of the newer schema whose numbers the older one reserves. Records from
// before that have another field there, unless the only reserved name shows that it is the same one.
func (c protoChecker) findReusedNumbers(reader, writer *messageProto, at *path) (problems []problem) {
	older, newer := writer, reader
	if c.isWriterNewer {
		older, newer = newer, older
	}
	for _, f := range newer.GetField() {
		if !c.spend(len(older.GetReservedRange()) + len(older.GetReservedName())) {
			return nil
		}
		if reserves(older, f.GetNumber()) && !slices.Equal(older.GetReservedName(), []string{f.GetName()}) {
			problems = c.merge(problems, c.misreadingf(at.child(f.GetName()), "the old schema reserves the number %d, "+
				"which earlier records use for another field; take an unused one", f.GetNumber()))
		}
	}
	return problems
}

// numbersByName takes the first of several fields with one name, which a stored schema can have.
func numbersByName(m *messageProto) map[string]int32 {
	numbers := make(map[string]int32)
	for _, f := range slices.Backward(m.GetField()) {
		numbers[f.GetName()] = f.GetNumber()
	}
	return numbers
}

func (c protoChecker) hasNumber(m *messageProto, number int32) bool {
	c.spend(len(m.GetField()))
	return slices.ContainsFunc(m.GetField(), func(f *fieldProto) bool { return f.GetNumber() == number })
}

// retires reports whether next has a deprecated field with the number old, and previous lacks the number now.
func (c protoChecker) retires(next, previous *messageProto, old, now int32) bool {
	isRetired := func(f *fieldProto) bool { return f.GetNumber() == old && isDeprecated(f) }
	return !c.hasNumber(previous, now) && slices.ContainsFunc(next.GetField(), isRetired)
}

// isDeprecated reads the option as the text of a schema has it, and as its binary form does.
func isDeprecated(f *fieldProto) bool {
	isOption := func(o *descriptorpb.UninterpretedOption) bool {
		return len(o.GetName()) == 1 && o.GetName()[0].GetNamePart() == "deprecated" && o.GetIdentifierValue() == "true"
	}
	return f.GetOptions().GetDeprecated() || slices.ContainsFunc(f.GetOptions().GetUninterpretedOption(), isOption)
}

func reserves(m *messageProto, number int32) bool {
	return slices.ContainsFunc(m.GetReservedRange(), func(r *descriptorpb.DescriptorProto_ReservedRange) bool {
		return r.GetStart() <= number && number < r.GetEnd()
	})
}

// compareEnumNumbers finds the values that the reader would take for others. Either enum may be nil.
func (c protoChecker) compareEnumNumbers(reader, writer *enumProto, at *path) []problem {
	if reader == nil || writer == nil {
		return nil
	}
	return c.compareOnce(typePair{reader, writer}, func() (problems []problem) {
		c.spend(len(reader.GetValue()) + len(writer.GetValue()))
		read, written := valuesOf(reader), valuesOf(writer)
		isKept := make(map[int32]bool) // the numbers that have a name in common, perhaps as an alias
		for _, v := range writer.GetValue() {
			if number, ok := read.numbers[v.GetName()]; ok && number == v.GetNumber() {
				isKept[number] = true
			}
		}
		for _, v := range writer.GetValue() {
			number, hasName := read.numbers[v.GetName()]
			readAs := read.names[v.GetNumber()]
			_, isOtherValue := written.numbers[readAs]
			switch {
			case isKept[v.GetNumber()]:
			case readAs != "" && (hasName || isOtherValue): // if neither name is in the other enum, it was renamed
				problems = c.merge(problems, c.misreadingf(at, "%s would read as %.200s what %s writes as %.200s; "+
					"keep the numbers of the values", c.reader, readAs, c.writer, v.GetName()))
			case hasName && !c.reservesValue(reader, v.GetNumber()) && !c.reservesValue(writer, number):
				problems = c.merge(problems, c.misreadingf(at, "the value %.200s has the number %d in %s, but %d in "+
					"%s; keep the numbers of the values", v.GetName(), number, c.reader, v.GetNumber(), c.writer))
			}
		}
		return c.merge(problems, c.findReusedValues(reader, writer, at))
	})
}

// enumValues indexes the values of an enum. A number has the last of its names.
type enumValues struct {
	numbers map[string]int32
	names   map[int32]string
}

func valuesOf(enum *enumProto) enumValues {
	values := enumValues{numbers: make(map[string]int32), names: make(map[int32]string)}
	for _, v := range enum.GetValue() {
		values.numbers[v.GetName()] = v.GetNumber()
		values.names[v.GetNumber()] = v.GetName()
	}
	return values
}

// findReusedValues is findReusedNumbers for an enum.
func (c protoChecker) findReusedValues(reader, writer *enumProto, at *path) (problems []problem) {
	older, newer := writer, reader
	if c.isWriterNewer {
		older, newer = newer, older
	}
	for _, v := range newer.GetValue() {
		if c.reservesValue(older, v.GetNumber()) && !slices.Equal(older.GetReservedName(), []string{v.GetName()}) {
			problems = c.merge(problems, c.misreadingf(at, "the old schema reserves the number %d of %.200s, which "+
				"earlier records use for another value; take an unused one", v.GetNumber(), v.GetName()))
		}
	}
	return problems
}

func (c protoChecker) reservesValue(enum *enumProto, number int32) bool {
	contains := func(r *descriptorpb.EnumDescriptorProto_EnumReservedRange) bool {
		return r.GetStart() <= number && number <= r.GetEnd() // unlike that of a message, the end is inclusive
	}
	isAffordable := c.spend(len(enum.GetReservedRange()) + len(enum.GetReservedName()))
	return isAffordable && slices.ContainsFunc(enum.GetReservedRange(), contains)
}
