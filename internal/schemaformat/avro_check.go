package schemaformat

import "slices"

// An avroChecker applies the section "Schema Resolution" of the Avro specification, and gives the
// verdicts of Apache Avro's SchemaCompatibility. Like that, it ignores namespaces, except in
// aliases. Unlike that, it rejects a logical type that gives the same bytes another meaning.
type avroChecker struct {
	*checker // limits the work, and has the names of the two schemas for error texts
}

func (s *avroSchema) checkReads(writer model, c *checker) []problem {
	var root *path
	if s.root.isNamed() {
		root = root.child(s.root.name.short)
	}
	return avroChecker{c}.compare(s.root, writer.(*avroSchema).root, root)
}

// compare returns the reasons why reader cannot read data of writer. Each step is taken from a
// budget. Once that is spent, the comparisons return nothing, and the whole check fails as too
// complex. Pairs of types are compared only once, which also ends the recursion of a recursive
// type.
func (c avroChecker) compare(reader, writer *avroType, at *path) []problem {
	if !c.spend(1) {
		return nil
	}
	if reader.kind == avroUnion || writer.kind == avroUnion {
		return c.compareOnce(typePair{reader, writer}, func() []problem { return c.compareUnions(reader, writer, at) })
	}
	if !c.matches(reader, writer) {
		return c.mismatch(reader, writer, at)
	}
	if problems := c.compareMeanings(reader, writer, at); problems != nil {
		return problems
	}
	switch reader.kind {
	case avroArray:
		return c.compare(reader.children[0], writer.children[0], at.child(arrayItems))
	case avroMap:
		return c.compare(reader.children[0], writer.children[0], at.child(anyKey))
	case avroFixed:
		if reader.size != writer.size {
			return c.problemf(at, "%s has %d bytes in %s, but %d in %s",
				reader, reader.size, c.reader, writer.size, c.writer)
		}
	case avroEnum:
		return c.compareOnce(typePair{reader, writer}, func() []problem { return c.compareSymbols(reader, writer, at) })
	case avroRecord:
		return c.compareOnce(typePair{reader, writer}, func() []problem { return c.compareFields(reader, writer, at) })
	}
	return nil
}

// matches compares the kinds and names of two types, but not their contents.
func (c avroChecker) matches(reader, writer *avroType) bool {
	if reader.kind != writer.kind {
		return isPromotion(writer.kind, reader.kind)
	}
	c.spend(len(reader.aliases))
	return reader.name.short == writer.name.short || slices.Contains(reader.aliases, writer.name)
}

func isPromotion(from, to string) bool {
	switch from {
	case "int":
		return to == "long" || to == "float" || to == "double"
	case "long":
		return to == "float" || to == "double"
	case "float":
		return to == "double"
	case "string":
		return to == "bytes"
	case "bytes":
		return to == "string"
	}
	return false
}

func (c avroChecker) mismatch(reader, writer *avroType, at *path) []problem {
	if reader.kind == writer.kind {
		return c.problemf(at, "%s expects %s and has no alias for %s, which %s writes",
			c.reader, reader, writer, c.writer)
	}
	return c.problemf(at, "%s expects %s and cannot read %s, which %s writes", c.reader, reader, writer, c.writer)
}

func (c avroChecker) compareUnions(reader, writer *avroType, at *path) (problems []problem) {
	if writer.kind == avroUnion {
		for _, branch := range writer.children {
			problems = c.merge(problems, c.compare(reader, branch, at))
		}
		return problems
	}
	// A reader takes the branch of the same primitive type, even if a promotion would fit better.
	isSamePrimitive := func(branch *avroType) bool { return branch.kind == writer.kind }
	if isAvroPrimitive(writer.kind) && c.spend(len(reader.children)) {
		if i := slices.IndexFunc(reader.children, isSamePrimitive); i >= 0 {
			return c.compare(reader.children[i], writer, at)
		}
	}
	for _, branch := range reader.children {
		if !c.spend(1) {
			return nil
		}
		if !c.matches(branch, writer) {
			continue
		}
		problems = c.compare(branch, writer, at)
		if len(problems) == 0 || isAvroPrimitive(writer.kind) { // the first promotion is taken
			return problems
		}
	}
	if len(problems) > 0 {
		return problems // a branch of the right kind explains more than "no branch"
	}
	return c.problemf(at, "the union in %s has no branch for %s, which %s writes", c.reader, writer, c.writer)
}

func (c avroChecker) compareSymbols(reader, writer *avroType, at *path) (problems []problem) {
	// A reader with a default accepts every symbol.
	if reader.attributes.get("default").is(jsonString) || !c.spend(len(writer.symbols)) {
		return nil
	}
	for _, symbol := range writer.symbols {
		if !reader.isSymbol[symbol] {
			problems = c.merge(problems, c.problemf(at, "%s can write the symbol %.200s, but %s in %s has neither "+
				"that symbol nor a default", c.writer, symbol, reader, c.reader))
		}
	}
	return problems
}

func (c avroChecker) compareFields(reader, writer *avroType, at *path) (problems []problem) {
	for _, f := range reader.fields {
		if !c.spend(1 + len(f.aliases)) {
			return nil
		}
		var written []*avroField
		for _, name := range append([]string{f.name}, f.aliases...) {
			if found := writer.fieldByName[name]; found != nil {
				written = append(written, found)
			}
		}
		problems = c.merge(problems, c.compareField(f, slices.Compact(written), at.child(f.name)))
	}
	return problems
}

// compareField compares a field of the reader with the writer's fields of that name or an alias.
func (c avroChecker) compareField(f *avroField, written []*avroField, at *path) []problem {
	switch {
	case len(written) > 1:
		return c.problemf(at, "through its aliases, the field in %s matches both %s and %s in %s",
			c.reader, written[0].name, written[1].name, c.writer)
	case len(written) == 1:
		return c.compare(f.fieldType, written[0].fieldType, at)
	case f.defaultValue() == nil:
		return c.problemf(at, "%s has no default for this field, and %s does not write it", c.reader, c.writer)
	}
	return nil
}
