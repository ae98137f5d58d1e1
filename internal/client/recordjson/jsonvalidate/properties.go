package jsonvalidate

import "github.com/moldau/moldau/streams/serde/registry"

// Property is what a schema allows for a member of its documents.
type Property struct {
	Types  map[string]bool // such as "integer" and "null"; empty if the schema names none
	Format string          // such as "date-time"
}

// Properties returns the members that schema s declares for its documents, by name.
func Properties(s registry.Schema) (map[string]Property, error) {
	set, root, err := newSchemaSet(s)
	if err != nil {
		return nil, err
	}
	properties := map[string]Property{}
	for _, object := range set.alternatives(root) {
		declared := object.get("properties")
		if declared == nil {
			continue
		}
		for name, schema := range declared.members {
			p := properties[name]
			for _, n := range set.alternatives(schema) {
				p.add(n)
			}
			properties[name] = p
		}
	}
	return properties, nil
}

// alternatives returns n and the schemas that it refers to or combines.
func (s *schemaSet) alternatives(n *node) []*node {
	found := []*node{n}
	isFound := map[*node]bool{n: true, nil: true}
	for i := 0; i < len(found); i++ {
		var next []*node
		if reference := found[i].get("$ref").text(); reference != "" {
			next = append(next, s.resolve(found[i].resource, reference))
		}
		for _, keyword := range []string{"allOf", "anyOf", "oneOf"} {
			if branches := found[i].get(keyword); branches != nil {
				next = append(next, branches.items...)
			}
		}
		for _, n := range next {
			if !isFound[n] {
				isFound[n] = true
				found = append(found, n)
			}
		}
	}
	return found
}

func (p *Property) add(n *node) {
	if p.Types == nil {
		p.Types = map[string]bool{}
	}
	if format := n.get("format").text(); format != "" {
		p.Format = format
	}
	if types := n.get("type"); types != nil {
		for _, t := range append([]*node{types}, types.items...) {
			p.Types[t.text()] = true
		}
		delete(p.Types, "")
	}
	if allowed := n.get("enum"); allowed != nil {
		for _, item := range allowed.items {
			p.Types[typeOf(item.value)] = true
		}
	}
}
