// Package jsonvalidate checks documents against a JSON Schema of drafts 4 to 2020-12, in bounded time.
//
// A broker validates the documents of its users with their own schemas. A schema can need exponential
// time, and the libraries cannot be interrupted (docs/internals/services.md). The keyword format is an annotation.
package jsonvalidate

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/streams/serde/registry"
)

// New returns the check for documents of schema s, which is safe for concurrent use. Its error names
// a part of the document and the rule that it breaks.
func New(s registry.Schema) (func(document []byte) error, error) {
	set, root, err := newSchemaSet(s)
	if err != nil {
		return nil, err
	}
	return func(document []byte) error {
		value, err := jsonvalue.Parse(document)
		if err != nil {
			return fmt.Errorf("the data is not valid JSON: %w", err)
		}
		// The budget of a validation grows with the document. A step is a small, fixed amount of
		// work.
		const stepsMin, stepsPerByte = 200_000, 100
		const usualDepth = 8
		v := validation{
			set:    set,
			budget: stepsMin + stepsPerByte*len(document),
			scope:  make([]*resource, 0, usualDepth),
		}
		_, broken := v.check(root, value)
		if v.err != nil {
			return fmt.Errorf("the document cannot be validated: %w", v.err)
		}
		if broken != nil {
			return broken
		}
		return nil
	}, nil
}

// schemaSet is a schema with its references.
type schemaSet struct {
	resources map[string]*resource // by URL
	named     map[string]*node     // the references
	anySchema *node                // see metaschema
	patterns  patterns
	// hasUnevaluated means that some schema needs to know which members others have checked.
	hasUnevaluated bool
}

// newSchemaSet also returns the root of s.
func newSchemaSet(s registry.Schema) (*schemaSet, *node, error) {
	set := &schemaSet{resources: map[string]*resource{}, named: map[string]*node{}}
	root, err := set.add("schema", s.Text)
	if err != nil {
		return nil, nil, err
	}
	set.anySchema, err = set.add("moldau:metaschema", `{"type":["object","boolean"],"$defs":{"part":true}}`)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range slices.Concat(s.References, s.AllReferences()) { // the first of a name counts
		// A $ref may spell the name as a relative path, so leading dots and slashes are ignored.
		// Names that differ only in these, such as "a.json" and "../a.json", count as the same.
		name := strings.TrimLeft(r.Name, "./")
		if set.named[name] != nil {
			continue
		}
		if set.named[name], err = set.add(r.Name, r.Text); err != nil {
			return nil, nil, err
		}
	}
	return set, root, nil
}

// resource is a document, or a part of one that has an $id.
type resource struct {
	url     *url.URL
	root    *node
	anchors map[string]*node
	// isLegacy means draft 7 or older, in which a $ref hides the keywords beside it.
	isLegacy bool
}

// node is any JSON value in a schema.
type node struct {
	value    any
	members  map[string]*node
	keys     []string // of members, sorted
	items    []*node
	resource *resource
}

// get returns a member, or nil. n may be nil.
func (n *node) get(key string) *node {
	if n == nil {
		return nil
	}
	return n.members[key]
}

// text returns "" unless n is a string.
func (n *node) text() string {
	if n == nil {
		return ""
	}
	text, _ := n.value.(string)
	return text
}

func (n *node) isTrue() bool { return n != nil && n.value == true }

func (s *schemaSet) add(name, text string) (*node, error) {
	value, err := jsonvalue.Parse([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("invalid JSON schema: %w", err)
	}
	location, err := url.Parse(name)
	if err != nil {
		location = &url.URL{Path: name}
	}
	object, _ := value.(map[string]any)
	draft, _ := object["$schema"].(string)
	r := s.addResource((&url.URL{Scheme: "registry", Path: "/"}).ResolveReference(location))
	r.isLegacy = !strings.Contains(draft, "/draft/20") // the URLs of 2019-09 and 2020-12 have this
	r.root = s.newNode(value, r, schemaPosition)
	return r.root, nil
}

func (s *schemaSet) addResource(location *url.URL) *resource {
	r := &resource{url: location, anchors: map[string]*node{}}
	s.resources[location.String()] = cmp.Or(s.resources[location.String()], r)
	return r
}

// position says what the keys of an object mean.
type position int

const (
	schemaPosition position = iota // keywords
	namesPosition                  // names, each with a schema
	dataPosition                   // nothing
)

// child returns the position of the member key of an object at p.
func (p position) child(key string) position {
	if p == namesPosition {
		return schemaPosition
	}
	switch key {
	case "const", "default", "enum", "examples":
		return dataPosition
	case "$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties":
		return max(p, namesPosition) // everything inside data stays data
	}
	return p
}

func (s *schemaSet) newNode(value any, r *resource, p position) *node {
	n := &node{value: value, resource: r}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			n.items = append(n.items, s.newNode(item, r, p))
		}
	case map[string]any:
		if p == schemaPosition {
			s.identify(n, value)
		}
		n.members = make(map[string]*node, len(value))
		for key, member := range value {
			n.members[key] = s.newNode(member, n.resource, p.child(key))
			n.keys = append(n.keys, key)
		}
		slices.Sort(n.keys)
		s.hasUnevaluated = s.hasUnevaluated || n.get("unevaluatedProperties") != nil || n.get("unevaluatedItems") != nil
	}
	return n
}

// urlBytesMax limits the URL of a resource, which those inside it repeat.
const urlBytesMax = 2000

// identify registers the $id and the anchors of a schema.
func (s *schemaSet) identify(n *node, keywords map[string]any) {
	text := func(key string) string {
		value, _ := keywords[key].(string)
		return value
	}
	parent := n.resource
	id, anchor, _ := strings.Cut(text("$id"), "#")
	if parent.isLegacy && text("$id") == "" {
		id, anchor, _ = strings.Cut(text("id"), "#")
	}
	isHidden := parent.isLegacy && text("$ref") != ""
	if id != "" && !isHidden {
		if location, err := parent.url.Parse(id); err == nil && len(location.String()) <= urlBytesMax {
			n.resource = s.addResource(location)
			n.resource.root = n
			n.resource.isLegacy = parent.isLegacy
		}
	}
	for _, name := range []string{anchor, text("$anchor"), text("$dynamicAnchor")} {
		if name != "" {
			n.resource.anchors[name] = n
		}
	}
}

// resolve returns the target of a reference in r, or nil. It never reads a file or a URL.
func (s *schemaSet) resolve(r *resource, reference string) *node {
	location, fragment, _ := strings.Cut(reference, "#")
	if location != "" {
		r = s.findResource(r, location)
	}
	if r == nil && strings.Contains(location, "://json-schema.org/") {
		return s.metaschema(fragment)
	}
	fragment, err := url.PathUnescape(fragment)
	if r == nil || err != nil {
		return nil
	}
	if fragment != "" && fragment[0] != '/' {
		return r.anchors[fragment]
	}
	n := r.root
	for _, token := range strings.Split(fragment, "/")[1:] {
		if index, err := strconv.Atoi(token); err == nil && n != nil && 0 <= index && index < len(n.items) {
			n = n.items[index]
		} else {
			n = n.get(strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~"))
		}
	}
	return n
}

// metaschema stands in for a part of JSON Schema's own schema, to which a schema may refer without a
// reference. It checks only that a schema is an object or a boolean.
func (s *schemaSet) metaschema(fragment string) *node {
	if fragment == "" {
		return s.anySchema
	}
	return s.anySchema.get("$defs").get("part")
}

func (s *schemaSet) findResource(base *resource, location string) *resource {
	if absolute, err := base.url.Parse(location); err == nil {
		if r := s.resources[absolute.String()]; r != nil {
			return r.root.resource // differs from r if the root of the document has an $id
		}
	}
	if n := s.named[strings.TrimLeft(location, "./")]; n != nil {
		return n.resource
	}
	return nil
}
