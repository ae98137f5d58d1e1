package apply

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// A Document describes a cluster's topics, users and other resources as a file for `moldau apply`.
// It is the result of Export. Load reads both its YAML and its JSON encoding.
type Document struct {
	Notes []string // one sentence for each thing that could not be exported

	root mapping
}

// A mapping keeps its keys in the order in which they read best.
type mapping []pair

// The value of a pair is a string, plainScalar, int, bool, []string, mapping or []mapping.
type pair struct {
	key   string
	value any
}

// plainScalar is the value of a config or a quota. A number or a boolean is written without quotes,
// because Load reads every scalar as text.
type plainScalar string

// add appends a pair unless its value is an empty string, mapping or []mapping. An empty
// plainScalar is kept, because a config can be set to "". So is an empty []string.
func (m *mapping) add(key string, value any) {
	isEmpty := false
	switch value := value.(type) {
	case string:
		isEmpty = value == ""
	case mapping:
		isEmpty = len(value) == 0
	case []mapping:
		isEmpty = len(value) == 0
	}
	if !isEmpty {
		*m = append(*m, pair{key, value})
	}
}

// WriteYAML writes the document as a file for `moldau apply`.
func (d *Document) WriteYAML(w io.Writer) error {
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return errors.Join(encoder.Encode(toNode(d.root)), encoder.Close())
}

func toNode(value any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch value := value.(type) {
	case mapping:
		n.Kind = yaml.MappingNode
		for _, p := range value {
			n.Content = append(n.Content, toNode(p.key), toNode(p.value))
		}
	case []mapping:
		n.Kind = yaml.SequenceNode
		for _, item := range value {
			n.Content = append(n.Content, toNode(item))
		}
	case []string:
		n.Kind = yaml.SequenceNode
		n.Style = yaml.FlowStyle
		for _, item := range value {
			n.Content = append(n.Content, toNode(item))
		}
	case plainScalar:
		n.Value = string(value)
		// Only a number or a boolean is written as it is. Other text may need quotes.
		_, err := strconv.ParseFloat(n.Value, 64)
		if err != nil && n.Value != "true" && n.Value != "false" {
			return toNode(n.Value)
		}
	case string:
		n.SetString(value)
		if isYAML11Boolean(value) || !survivesEncoding(n) {
			n.Style = yaml.DoubleQuotedStyle
		}
	default:
		n.Value = fmt.Sprint(value)
	}
	return n
}

// survivesEncoding reports whether the library reads a string back from the style that it chooses. It writes
// some texts of several lines, such as one that begins with a tab, as a block that it cannot read.
func survivesEncoding(n *yaml.Node) bool {
	if !strings.ContainsAny(n.Value, "\n\u0085\u2028\u2029") {
		return n.Value != "<<" // the key that merges mappings
	}
	if unicode.IsSpace([]rune(n.Value)[0]) { // the indentation of such a block depends on its place
		return false
	}
	text, err := yaml.Marshal(n)
	var read string
	return err == nil && yaml.Unmarshal(text, &read) == nil && read == n.Value
}

// isYAML11Boolean reports whether readers of YAML 1.1, such as Helm, take a word for a boolean.
func isYAML11Boolean(word string) bool {
	switch strings.ToLower(word) {
	case "y", "yes", "on", "n", "no", "off":
		return true
	}
	return false
}

// MarshalJSON implements json.Marshaler.
func (d *Document) MarshalJSON() ([]byte, error) { return json.Marshal(d.root) }

// MarshalJSON implements json.Marshaler.
func (m mapping) MarshalJSON() ([]byte, error) {
	members := make(map[string]any, len(m))
	for _, p := range m {
		members[p.key] = p.value
	}
	return json.Marshal(members)
}
