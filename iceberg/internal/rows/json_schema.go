package rows

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/streams/serde/registry"
)

// jsonSchemaNodesMax limits the expansion of references. What lies beyond it stays JSON text.
const jsonSchemaNodesMax = 2000

// jsonSchemaShape returns the properties of a JSON Schema in alphabetical order. It never fails, because
// the table also has the whole value: it leaves out a name that SQL cannot use, and takes a type that is
// not certain for a string, which holds any JSON.
func jsonSchemaShape(schema registry.Schema) *shape {
	e := jsonSchemaExpander{documents: map[string]any{"": parseDocument(schema.Text)}, isOpen: map[string]bool{}}
	for _, reference := range schema.AllReferences() {
		e.documents[reference.Name] = parseDocument(reference.Text)
	}
	isReserved := func(f field) bool { return checkNotReserved(newStruct(f)) != nil }
	return newStruct(slices.DeleteFunc(e.follow("", "#").fields, isReserved)...)
}

func parseDocument(text string) (document any) {
	_ = json.Unmarshal([]byte(text), &document) // an invalid one has no properties
	return document
}

type jsonSchemaExpander struct {
	documents map[string]any  // by the name of their reference
	isOpen    map[string]bool // the references around the current node
	nodes     int
}

// follow expands the target of a $ref in a document.
func (e *jsonSchemaExpander) follow(document, ref string) *shape {
	name, pointer, _ := strings.Cut(ref, "#")
	document = cmp.Or(name, document)
	ref = document + "#" + pointer
	if isAnchor := pointer != "" && pointer[0] != '/'; isAnchor || e.isOpen[ref] {
		return newLoose("string")
	}
	e.isOpen[ref] = true
	defer delete(e.isOpen, ref)
	node := e.documents[document]
	for token := range jsontext.Pointer(pointer).Tokens() {
		node = keyword[any](node, token)
	}
	return e.expand(document, node)
}

func (e *jsonSchemaExpander) expand(document string, node any) *shape {
	e.nodes++
	if e.nodes > jsonSchemaNodesMax {
		return newLoose("string")
	}
	var parts []*shape // all of which apply
	if ref := keyword[string](node, "$ref"); ref != "" {
		parts = append(parts, e.follow(document, ref))
	}
	for _, part := range slices.Concat(keyword[[]any](node, "allOf"), onlyAlternative(node)) {
		parts = append(parts, e.expand(document, part))
	}
	typeName := onlyType(node)
	if typeName == "array" {
		return &shape{kind: listKind, element: e.expand(document, keyword[any](node, "items"))}
	}
	if typeName != "object" && typeName != "" {
		return jsonScalarShape(node, typeName)
	}
	object := newStruct()
	properties := keyword[map[string]any](node, "properties")
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		object = object.withProperty(name, e.expand(document, properties[name]))
	}
	for _, part := range parts {
		for _, f := range part.fields {
			object = object.withProperty(f.name, f.shape)
		}
	}
	switch {
	case len(object.fields) > 0:
		return object
	case len(parts) > 0:
		return parts[0]
	}
	return newLoose("string")
}

// withProperty adds a field, unless its name is taken or unusable. A dot leads into a struct.
func (s *shape) withProperty(name string, value *shape) *shape {
	first, rest, isDotted := strings.Cut(name, ".")
	inner := s.field(first)
	isTaken := s.hasNameLike(first)
	switch {
	case slices.Contains(strings.Split(name, "."), ""):
	case isDotted && (!isTaken || (inner != nil && inner.kind == structKind)):
		return s.with(field{first, cmp.Or(inner, newStruct()).withProperty(rest, value)})
	case !isTaken:
		return s.with(field{name, value})
	}
	return s
}

func jsonScalarShape(node any, typeName string) *shape {
	if s := connectShape(keyword[string](node, "title")); s != nil {
		s.isLoose = true
		return s
	}
	if typeName == "string" {
		typeName += "/" + keyword[string](node, "format")
	}
	columnTypes := map[string]string{
		"boolean":          "boolean",
		"integer":          "long",
		"number":           "double",
		"string/date":      "date",
		"string/date-time": "timestamptz",
	}
	return newLoose(cmp.Or(columnTypes[typeName], "string"))
}

func newLoose(typeName string) *shape {
	return &shape{kind: primitiveKind, primitive: parseType(typeName), isLoose: true}
}

// onlyType returns the type of a node apart from null. It joins several into an unknown name.
func onlyType(node any) string {
	joined := keyword[string](node, "type")
	for _, t := range keyword[[]any](node, "type") {
		if name, _ := t.(string); name != "null" {
			joined += name
		}
	}
	return joined
}

// onlyAlternative returns the branch of oneOf or anyOf apart from null, unless there are several.
func onlyAlternative(node any) []any {
	branches := slices.Concat(keyword[[]any](node, "oneOf"), keyword[[]any](node, "anyOf"))
	branches = slices.DeleteFunc(branches, func(branch any) bool { return onlyType(branch) == "null" })
	if len(branches) != 1 {
		return nil
	}
	return branches
}

// keyword returns a member of an object, or the zero value unless it has that type.
func keyword[T any](node any, name string) T {
	object, _ := node.(map[string]any)
	value, _ := object[name].(T)
	return value
}
