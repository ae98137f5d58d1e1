package avro

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/streams/serde/registry"
)

// NewJSONCodec returns the conversions of schema s for a [registry.Transcoder]. Its JSON is meant for
// people, and differs from the JSON encoding of Avro's specification:
//   - A decimal is a number with all its digits. It is also read from a string.
//   - Dates, times, timestamps and durations are strings in ISO 8601. All but durations are also read
//     from their numbers.
//   - A UUID is its usual string, and other bytes are in base64.
//   - The value of a union has the name of its branch, as in {"long": 1}, only if it could belong to
//     another branch. It is read with or without.
func NewJSONCodec(s registry.Schema) (registry.JSONCodec, error) {
	schema, err := Parse(s)
	if err != nil {
		return registry.JSONCodec{}, err
	}
	root, err := newRootNode(schema)
	if err != nil {
		return registry.JSONCodec{}, err
	}
	c := jsonCodec{root}
	return registry.JSONCodec{ToJSON: c.toJSON, Writer: c.writer}, nil
}

type jsonCodec struct{ root *node }

// depthMax limits the nesting of a value.
const depthMax = 500

var errTooDeep = fmt.Errorf("the value is nested more than %d levels deep", depthMax)

// outputBytesMax limits the result of a conversion. A few bytes can stand for billions of nulls,
// and an empty object for a large default. The limit is 1 MiB plus 64 times the input, but for
// large inputs only 32 MiB plus 8 times the input.
func outputBytesMax(inputBytes int) int { return min(1<<20+64*inputBytes, 32<<20+8*inputBytes) }

// toJSON returns no message name, which only Protobuf has.
func (c jsonCodec) toJSON(payload []byte) (text []byte, messageName string, err error) {
	if c.root.Type == "bytes" {
		payload = withLength(payload) // Confluent's serdes omit the length of top-level bytes
	}
	p := printer{out: make([]byte, 0, 2*len(payload)), rest: payload, bytesMax: outputBytesMax(len(payload))}
	p.print(c.root, 0 /* depth */)
	if p.err == nil && len(p.rest) > 0 {
		p.err = fmt.Errorf("%d bytes follow the Avro value, so it was written with another schema", len(p.rest))
	}
	return p.out, "", p.err
}

func (c jsonCodec) writer(s registry.Selector) (func([]byte) ([]byte, error), error) {
	return func(text []byte) ([]byte, error) {
		v, err := jsonvalue.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("the data is not valid JSON: %w", err)
		}
		e := encoder{isAvroJSON: s.AvroJSON, rejectsBase64: s.RejectBase64, budget: outputBytesMax(len(text))}
		payload, err := e.append(make([]byte, 0, len(text)), c.root, v, 0 /* depth */)
		if err == nil && c.root.Type == "bytes" {
			payload = withoutLength(payload)
		}
		return payload, err
	}, nil
}

// node is a type of a schema, with its references resolved.
type node struct {
	*avro.SchemaNode
	name     string  // as the branch of a union
	logical  string  // empty unless the logical type is known and valid
	children []*node // the fields, the branches, or the one type of the items or values

	// These keep the cost of a value independent of the size of its enum or union.
	indexes map[string]int   // of the symbols, or of the branches by their full and their simple names
	kinds   map[jsonKind]int // the number of branches of each kind
}

// newRootNode converts a schema. Like the parser, it accepts a type that is used before its definition.
func newRootNode(schema *avro.Schema) (*node, error) {
	b := nodeBuilder{named: make(map[string]*node)}
	root := b.convert(schema.Root(), "" /* namespace */)
	for _, r := range b.forward {
		*r.target = b.findNamed(r.name, r.namespace)
		if *r.target == nil {
			return nil, fmt.Errorf("invalid Avro schema: the type %s is not defined", r.name)
		}
	}
	for _, union := range b.unions {
		union.indexBranches()
	}
	return root, nil
}

type nodeBuilder struct {
	named   map[string]*node // the types that are defined so far
	forward []forwardReference
	unions  []*node
}

// forwardReference is a use of a type that precedes its definition.
type forwardReference struct {
	name      string
	namespace string
	target    **node // an element of node.children
}

// convert converts s, which is in the given namespace. It returns nil if s is a forward reference.
func (b *nodeBuilder) convert(s *avro.SchemaNode, namespace string) *node {
	if isReference(s) {
		return b.findNamed(s.Type, namespace)
	}
	n := &node{SchemaNode: s, name: s.Type, logical: logicalTypeOf(s)}
	var children []*avro.SchemaNode
	switch s.Type {
	case "record", "error", "enum", "fixed":
		n.name = fullName(s)
		b.named[n.name] = n
		namespace = n.name[:strings.LastIndex(n.name, ".")+1] // with its final dot, or empty
		for i := 0; isRecord(s) && i < len(s.Fields); i++ {
			children = append(children, &s.Fields[i].Type)
		}
	case "array":
		children = append(children, s.Items)
	case "map":
		children = append(children, s.Values)
	case "union":
		b.unions = append(b.unions, n)
		for i := range s.Branches {
			children = append(children, &s.Branches[i])
		}
	}
	n.children = make([]*node, len(children))
	for i, child := range children {
		n.children[i] = b.convert(child, namespace)
		if n.children[i] == nil {
			reference := forwardReference{name: child.Type, namespace: namespace, target: &n.children[i]}
			b.forward = append(b.forward, reference)
		}
	}
	if s.Type == "enum" {
		n.indexSymbols()
	}
	return n
}

func (b *nodeBuilder) findNamed(name, namespace string) *node {
	if n := b.named[namespace+name]; n != nil && !strings.Contains(name, ".") {
		return n
	}
	return b.named[strings.TrimPrefix(name, ".")]
}

func (n *node) indexSymbols() {
	n.indexes = make(map[string]int, len(n.Symbols))
	for i, symbol := range n.Symbols {
		n.indexes[symbol] = i
	}
}

// indexBranches prefers a full name to a simple one, and an earlier branch to a later one.
func (n *node) indexBranches() {
	n.indexes = map[string]int{}
	n.kinds = map[jsonKind]int{}
	for i, branch := range slices.Backward(n.children) {
		simpleName := branch.name[strings.LastIndex(branch.name, ".")+1:]
		n.indexes[simpleName] = i
		n.kinds[branch.kind()]++
	}
	for i, branch := range slices.Backward(n.children) {
		n.indexes[branch.name] = i
	}
}

// jsonKind is a type of JSON.
type jsonKind string

const (
	nullKind    jsonKind = "null"
	booleanKind jsonKind = "a boolean"
	numberKind  jsonKind = "a number"
	stringKind  jsonKind = "a string"
	arrayKind   jsonKind = "an array"
	objectKind  jsonKind = "an object"
)

// kind returns the JSON type that values of n normally have.
func (n *node) kind() jsonKind {
	switch {
	case n.logical == "decimal":
		return numberKind
	case n.logical != "":
		return stringKind
	}
	return n.plainKind()
}

// plainKind is like kind, but ignores the logical type.
func (n *node) plainKind() jsonKind {
	switch n.Type {
	case "null":
		return nullKind
	case "boolean":
		return booleanKind
	case "int", "long", "float", "double":
		return numberKind
	case "string", "bytes", "fixed", "enum":
		return stringKind
	case "array":
		return arrayKind
	}
	return objectKind
}
