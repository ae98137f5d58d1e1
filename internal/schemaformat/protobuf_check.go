package schemaformat

import (
	"cmp"
	"strings"
)

// A protoChecker applies the section "Updating A Message Type" of the Protobuf language guide. It
// pairs messages and oneofs by name, and fields by number. Records name their message, so the
// reader must have each message of the writer.
//
// A change that the guide calls compatible only for some values passes in the direction in which the
// reader gets every value that the writer can have (protobuf_values.go).
//
// Each call of spend takes steps from a budget. Once that is spent, the whole check fails as too
// complex.
type protoChecker struct {
	*checker                   // limits the work, and has the names of the two schemas for error texts
	readerSchema, writerSchema *protoSchema
}

// A protoField is a field with what its message and file say about it.
type protoField struct {
	*fieldProto
	oneof string // empty outside a oneof
	label string // as in the text
}

func (s *protoSchema) checkReads(writer model, c *checker) []problem {
	p := protoChecker{checker: c, readerSchema: s, writerSchema: writer.(*protoSchema)}
	readerFile, writerFile := s.root.descriptor, p.writerSchema.root.descriptor
	if readerFile.GetPackage() != writerFile.GetPackage() {
		return c.problemf(nil /* at */, "the package is %q in %s, but %q in %s",
			readerFile.GetPackage(), c.reader, writerFile.GetPackage(), c.writer)
	}
	return p.compareDeclared(writerFile.GetPackage(), writerFile.GetMessageType(), nil /* at */)
}

// compareDeclared checks the messages that the writer's file declares in scope.
func (c protoChecker) compareDeclared(scope string, messages []*messageProto, at *path) (problems []problem) {
	for _, m := range messages {
		if isMapEntry(m) {
			continue
		}
		name, here := qualify(scope, m.GetName()), at.child(m.GetName())
		symbol := c.readerSchema.symbols[name]
		if symbol.message == nil || symbol.file != c.readerSchema.root {
			problems = c.merge(problems, c.problemf(here, "%s has this message, and %s does not", c.writer, c.reader))
			continue
		}
		problems = c.merge(problems, c.compareMessages(symbol, c.writerSchema.symbols[name], here))
		problems = c.merge(problems, c.compareDeclared(name, m.GetNestedType(), here))
	}
	return problems
}

// compareMessages checks the fields of a message that both schemas have.
func (c protoChecker) compareMessages(reader, writer protoSymbol, at *path) []problem {
	if reader.message == nil || writer.message == nil {
		return nil // a stored schema lacks an import
	}
	// Each pair is compared only once, which also ends the recursion of a recursive message.
	return c.compareOnce(typePair{reader.message, writer.message}, func() []problem {
		c.spend(len(reader.message.GetField()) + len(writer.message.GetField()))
		readerFields, writerFields := fieldsOf(reader), fieldsOf(writer)
		problems := c.compareFields(readerFields, writerFields, at)
		problems = c.merge(problems, c.compareFieldNumbers(reader.message, writer.message, at))
		problems = c.merge(problems, c.findReusedNumbers(reader.message, writer.message, at))
		return c.merge(problems, c.compareOneofs(readerFields, writerFields, at))
	})
}

func fieldsOf(symbol protoSymbol) (fields []protoField) {
	for _, f := range symbol.message.GetField() {
		field := protoField{fieldProto: f, oneof: oneofOf(symbol.message, f).GetName()}
		if field.oneof == "" {
			field.label = labelOf(f, symbol.file.descriptor.GetSyntax() == "proto3")
		}
		fields = append(fields, field)
	}
	return fields
}

func byNumber(fields []protoField) map[int32]protoField {
	found := make(map[int32]protoField)
	for _, f := range fields {
		found[f.GetNumber()] = f
	}
	return found
}

func (c protoChecker) compareFields(readerFields, writerFields []protoField, at *path) (problems []problem) {
	read, written := byNumber(readerFields), byNumber(writerFields)
	for _, f := range readerFields {
		other, isWritten := written[f.GetNumber()]
		switch {
		case !isWritten && f.label == "required":
			problems = c.merge(problems, c.problemf(at.child(f.GetName()), "%s requires field %d, and %s does not "+
				"write it", c.reader, f.GetNumber(), c.writer))
		case isWritten:
			problems = c.merge(problems, c.compareField(read[f.GetNumber()], other, at.child(f.GetName())))
		}
	}
	return problems
}

// compareOneofs finds the fields that a oneof of the reader would drop: two that the writer can set
// together, and one that has left the oneof.
func (c protoChecker) compareOneofs(readerFields, writerFields []protoField, at *path) (problems []problem) {
	read, written := byNumber(readerFields), byNumber(writerFields)
	hasOneof := make(map[string]bool)
	firstWritten := make(map[string]protoField) // of the fields in each oneof of the reader
	for _, f := range readerFields {
		if f.oneof == "" {
			continue
		}
		hasOneof[f.oneof] = true
		other, isWritten := written[f.GetNumber()]
		first, hasFirst := firstWritten[f.oneof]
		switch {
		case !isWritten:
		case !hasFirst:
			firstWritten[f.oneof] = other
		case other.oneof == "" || other.oneof != first.oneof:
			problems = c.merge(problems, c.problemf(at.child(f.GetName()), "%s can set this field together with "+
				"%.200s, but the oneof %.200s in %s keeps only one of them",
				c.writer, first.GetName(), f.oneof, c.reader))
		}
	}
	for _, f := range writerFields {
		if hasOneof[f.oneof] && read[f.GetNumber()].oneof != f.oneof {
			problems = c.merge(problems, c.problemf(at.child(f.GetName()), "the oneof %.200s has this field in %s, "+
				"but not in %s, which would see it as unset", f.oneof, c.writer, c.reader))
		}
	}
	return problems
}

func (c protoChecker) compareField(reader, writer protoField, at *path) []problem {
	readerType := c.readerSchema.typeOf(reader.fieldProto)
	writerType := c.writerSchema.typeOf(writer.fieldProto)
	keepsBytes := readerType.name == "bytes" && writerType.isMessage && !isGroup(writer.fieldProto)
	listsEntries := writerType.encoding == mapEncoding && readerType.isMessage && !isGroup(reader.fieldProto)
	isSameEncoding := readerType.encoding == writerType.encoding || isMoved(readerType, writerType)
	if !isSameEncoding && !keepsBytes && !listsEntries {
		return c.problemf(at, "%s expects %s in field %d and cannot read %s, which %s writes",
			c.reader, readerType.name, reader.GetNumber(), writerType.name, c.writer)
	}
	problems := c.compareValues(readerType, writerType, at)
	problems = c.merge(problems, c.compareLabels(reader, writer, at))
	problems = c.merge(problems, c.compareDefaults(reader, writer, at))
	problems = c.merge(problems, c.compareEnumNumbers(readerType.symbol.enum, writerType.symbol.enum, at))
	if problems != nil {
		return problems
	}
	// compareDeclared reaches the messages of the file itself, unless they come from another package.
	isDeclared := readerType.symbol.file == c.readerSchema.root && readerType.name == writerType.name
	switch {
	case writerType.encoding == mapEncoding:
		// The name of an entry type follows that of its field, which may change.
		return c.compareOnce(typePair{readerType.symbol.message, writerType.symbol.message}, func() []problem {
			return c.compareFields(fieldsOf(readerType.symbol), fieldsOf(writerType.symbol), at)
		})
	case readerType.isMessage && !isDeclared:
		return c.compareMessages(readerType.symbol, writerType.symbol, at)
	}
	return nil
}

// isMoved reports whether two types are messages whose names differ only in the package.
func isMoved(a, b protoType) bool {
	if a.symbol.message == nil || b.symbol.message == nil {
		return false
	}
	withoutPackage := func(t protoType) string {
		return strings.Replace(t.encoding, " "+t.symbol.file.descriptor.GetPackage()+".", " ", 1)
	}
	return withoutPackage(a) == withoutPackage(b)
}

type protoType struct {
	name string
	// encoding is equal for the types that can read each other.
	encoding  string
	isMessage bool
	symbol    protoSymbol
}

const (
	varintEncoding = "varint"
	bytesEncoding  = "bytes"
	mapEncoding    = "map"
)

func (s *protoSchema) typeOf(field *fieldProto) protoType {
	if field.GetTypeName() == "" {
		return protoType{name: scalarName(field), encoding: scalarEncoding(scalarName(field))}
	}
	name := cmp.Or(s.fullNames[field.TypeName], strings.TrimPrefix(field.GetTypeName(), "."))
	t := protoType{name: name, symbol: s.symbols[name]}
	switch {
	case t.symbol.kind == enumSymbol:
		t.encoding = varintEncoding
	case isMapEntry(t.symbol.message):
		t.name = "a map"
		t.encoding = mapEncoding
	case isGroup(field):
		t.isMessage = true
		t.encoding = "group " + name
	default:
		t.isMessage = true
		t.encoding = "message " + name
	}
	return t
}

func scalarEncoding(scalar string) string {
	switch scalar {
	case "int32", "int64", "uint32", "uint64", "bool":
		return varintEncoding
	case "sint32", "sint64":
		return "zigzag"
	case "string", "bytes":
		return bytesEncoding
	case "sfixed32":
		return "fixed32"
	case "sfixed64":
		return "fixed64"
	}
	return scalar
}
