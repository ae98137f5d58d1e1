package avro

import (
	"encoding/json"
	"fmt"
	"strings"
)

// definitions removes repeated definitions of named types from a schema and its references. Schemas
// that are generated from Avro IDL each define the types that they share. The registry and Avro's
// Java library accept that, but the Go library does not.
//
// The signature of a type has what determines its encoding and its Go value. A named type within
// it appears only by its full name.
type definitions struct {
	signatures map[string]string // of the first definitions, by full name
	conflicts  int               // definitions that differ from the first one
	hasChanged bool              // the current schema had a repeated definition
}

// withoutRepeats returns a schema in which names replace the definitions that equal earlier ones.
// It leaves all mistakes for the parser to report, including definitions that conflict.
func (d *definitions) withoutRepeats(text string) string {
	var root any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber() // a default may not fit a float64
	if err := decoder.Decode(&root); err != nil {
		return text
	}
	d.hasChanged = false
	root, _ = d.rewrite(root, "" /* namespace */)
	if !d.hasChanged {
		return text
	}
	rewritten, err := json.Marshal(root)
	if err != nil {
		return text
	}
	return string(rewritten)
}

// rewrite returns the replacement for the JSON value of a type. It modifies node.
func (d *definitions) rewrite(node any, namespace string) (replacement any, signature string) {
	switch n := node.(type) {
	case string:
		if isPrimitive(n) {
			return n, n
		}
		return n, qualify(n, namespace)
	case []any:
		branches := make([]string, len(n))
		for i := range n {
			n[i], branches[i] = d.rewrite(n[i], namespace)
		}
		return n, fmt.Sprint(branches)
	case map[string]any:
		switch n["type"] {
		case "record", "error", "enum", "fixed":
			return d.rewriteDefinition(n, namespace)
		case "array":
			return n, "array of " + d.rewriteAttribute(n, "items", namespace)
		case "map":
			return n, "map of " + d.rewriteAttribute(n, "values", namespace)
		}
		return n, d.rewriteAttribute(n, "type", namespace) + logicalSignature(n)
	}
	return node, ""
}

func (d *definitions) rewriteAttribute(object map[string]any, attribute, namespace string) (signature string) {
	if node, ok := object[attribute]; ok {
		object[attribute], signature = d.rewrite(node, namespace)
	}
	return signature
}

func (d *definitions) rewriteDefinition(object map[string]any, namespace string) (replacement any, name string) {
	if own, ok := object["namespace"].(string); ok {
		namespace = own
	}
	name, _ = object["name"].(string)
	name = qualify(name, namespace)
	namespace = name[:max(0, strings.LastIndex(name, "."))]

	conflictsBefore := d.conflicts
	parts := []any{object["type"], object["symbols"], object["size"], logicalSignature(object)}
	fields, _ := object["fields"].([]any)
	for _, node := range fields {
		field, _ := node.(map[string]any)
		parts = append(parts, field["name"], d.rewriteAttribute(field, "type", namespace))
	}
	signature := fmt.Sprint(parts)
	containsConflict := d.conflicts > conflictsBefore

	first, isRepeated := d.signatures[name]
	switch {
	case !isRepeated:
		d.signatures[name] = signature
	case signature != first || containsConflict:
		d.conflicts++
	default:
		d.hasChanged = true
		return name, name
	}
	return object, name
}

func logicalSignature(object map[string]any) string {
	if object["logicalType"] == nil {
		return ""
	}
	return fmt.Sprintf("(%v %v %v)", object["logicalType"], object["precision"], object["scale"])
}

// qualify returns the full name for a name that is used in namespace.
func qualify(name, namespace string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return name
	}
	return namespace + "." + name
}
