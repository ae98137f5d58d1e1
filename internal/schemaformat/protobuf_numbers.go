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
		numbers := make(map[string]int32)
		names := make(map[int32]string)
		for _, v := range reader.GetValue() {
			numbers[v.GetName()] = v.GetNumber()
			names[v.GetNumber()] = v.GetName()
		}
		written := make(map[string]bool)
		for _, v := range writer.GetValue() {
			written[v.GetName()] = true
		}
		for _, v := range writer.GetValue() {
			number, hasName := numbers[v.GetName()]
			readAs := names[v.GetNumber()]
			isAlias := hasName && number == v.GetNumber()
			// If neither name is in the other enum, the value was renamed.
			if readAs != "" && !isAlias && (hasName || written[readAs]) {
				problems = c.merge(problems, c.misreadingf(at, "%s would read as %.200s what %s writes as %.200s; "+
					"keep the numbers of the values", c.reader, readAs, c.writer, v.GetName()))
			}
		}
		return problems
	})
}
