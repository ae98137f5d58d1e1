package avro

import (
	"reflect"
	"slices"
	"sync"

	"github.com/twmb/avro"
)

// In a union, twmb/avro takes any map whose only key names a branch for a tag: it writes the map's
// value as that branch. Such a map can also be data, namely an Avro map or a record. A tagger finds
// those maps and wraps each in the tag of its own branch.

// newEncoder returns a function that writes values in schema. decodesTags is set if the serde puts
// a tag around each union value that it reads into an interface.
func newEncoder[T any](schema *avro.Schema, decodesTags bool) func([]byte, T) ([]byte, error) {
	root, err := newRootNode(schema)
	if err != nil {
		return func(dst []byte, _ T) ([]byte, error) { return dst, err }
	}
	t := newTagger(root, decodesTags)
	return func(dst []byte, v T) ([]byte, error) {
		b, err := schema.AppendEncode(dst, &v) // also rejects a cyclic value
		if err != nil || t == nil {
			return b, err
		}
		tagged, isChanged := t.rewrite(t.root, reflect.ValueOf(&v))
		if !isChanged {
			return b, nil
		}
		return schema.AppendEncode(dst, interfaceOf(tagged))
	}
}

// tagger is safe for concurrent use.
type tagger struct {
	root        *node
	decodesTags bool
	isAffected  map[*node]bool                         // the types that can contain data that looks like a tag
	schemas     map[*node]func() (*avro.Schema, error) // each is parsed on first use
	structs     structCache
}

// newTagger returns nil if no data of the schema looks like a tag.
func newTagger(root *node, decodesTags bool) *tagger {
	t := &tagger{
		root:        root,
		decodesTags: decodesTags,
		isAffected:  make(map[*node]bool),
		schemas:     make(map[*node]func() (*avro.Schema, error)),
	}
	parents := make(map[*node][]*node)
	t.addType(root, parents)
	for n := range t.schemas {
		if n.Type == "union" && slices.ContainsFunc(n.children, n.mayTakeForTag) {
			t.markAffected(n, parents)
		}
	}
	if !t.isAffected[root] {
		return nil
	}
	return t
}

func (t *tagger) addType(n *node, parents map[*node][]*node) {
	if t.schemas[n] != nil {
		return
	}
	t.schemas[n] = sync.OnceValues(func() (*avro.Schema, error) { return n.Schema(laxNames()) })
	for i, child := range n.children {
		if n.Type == "union" && child.LogicalType != "" {
			n.indexes[child.Type+"."+child.LogicalType] = i // twmb/avro accepts this name too
		}
		parents[child] = append(parents[child], n)
		t.addType(child, parents)
	}
}

func (t *tagger) markAffected(n *node, parents map[*node][]*node) {
	if t.isAffected[n] {
		return
	}
	t.isAffected[n] = true
	for _, parent := range parents[n] {
		t.markAffected(parent, parents)
	}
}

// mayTakeForTag reports whether a value of a branch of the union n can look like a tag.
func (n *node) mayTakeForTag(branch *node) bool {
	return branch.Type == "map" || slices.ContainsFunc(branch.Fields, func(f avro.SchemaField) bool {
		_, namesBranch := n.indexes[f.Name]
		return namesBranch
	})
}

// rewrite returns v, a value of type n, or a copy with the tags that it needs.
func (t *tagger) rewrite(n *node, v reflect.Value) (_ reflect.Value, isChanged bool) {
	if !t.isAffected[n] {
		return v, false
	}
	content, isInInterface := indirect(v)
	switch {
	case !content.IsValid():
		return v, false
	case n.Type == "union":
		return t.rewriteUnion(n, content, isInInterface)
	case isStringMap(content):
		return t.rewriteMap(n, content)
	case content.Kind() == reflect.Struct:
		return t.rewriteStruct(n, content)
	case content.Kind() == reflect.Slice || content.Kind() == reflect.Array:
		return t.rewriteList(n, content)
	}
	return v, false
}

func (t *tagger) rewriteUnion(n *node, v reflect.Value, isInInterface bool) (_ reflect.Value, isChanged bool) {
	branch, content := cutTag(n, v)
	switch {
	case branch == nil:
		branch = t.findBranch(n, v)
	case !t.expectsTag(branch, isInInterface):
		if tagged, isData := t.tagAsData(n, v); isData {
			return tagged, true
		}
	}
	content, isChanged = t.rewrite(branch, content)
	if !isChanged {
		return v, false
	}
	return withTag(branch, content), true
}

// expectsTag reports whether the decoder would have put a tag around a value of the branch.
func (t *tagger) expectsTag(branch *node, isInInterface bool) bool {
	return t.decodesTags && isInInterface && branch.Type != "null"
}

// tagAsData wraps the map v in the tag of the first branch that can hold all of it.
func (t *tagger) tagAsData(union *node, v reflect.Value) (_ reflect.Value, ok bool) {
	for _, branch := range union.children {
		if !t.keepsKeys(branch, v) {
			continue
		}
		data, _ := t.rewrite(branch, v)
		if t.fits(branch, data) {
			return withTag(branch, data), true
		}
	}
	return v, false
}

// findBranch returns the record, map or array that a value without a tag can be written as, or nil.
func (t *tagger) findBranch(union *node, v reflect.Value) *node {
	hasChoice := union.kinds[objectKind]+union.kinds[arrayKind] > 1
	for _, branch := range union.children {
		isContainer := branch.plainKind() == objectKind || branch.plainKind() == arrayKind
		if isContainer && (!hasChoice || t.fits(branch, v)) {
			return branch
		}
	}
	return nil
}

func (t *tagger) fits(n *node, v reflect.Value) bool {
	schema, err := t.schemas[n]()
	if err == nil {
		_, err = schema.Encode(interfaceOf(v))
	}
	return err == nil
}

// keepsKeys reports whether n has a place for each key of v and of the maps that are nested in it.
// The encoder ignores the unknown keys of a record, so any tag fits a record whose fields have defaults.
func (t *tagger) keepsKeys(n *node, v reflect.Value) bool {
	v, isInInterface := indirect(v)
	if !isStringMap(v) {
		return true
	}
	if n.Type == "union" {
		if branch, content := cutTag(n, v); branch != nil && t.expectsTag(branch, isInInterface) {
			return t.keepsKeys(branch, content)
		}
		return slices.ContainsFunc(n.children, func(branch *node) bool { return t.keepsKeys(branch, v) })
	}
	for key, value := range v.Seq2() {
		member := n.memberType(key.String())
		if member == nil || !t.keepsKeys(member, value) {
			return false
		}
	}
	return true
}

// memberType returns the type of a map's entry or a record's field, or nil if n has no such member.
func (n *node) memberType(name string) *node {
	if n.Type == "map" {
		return n.children[0]
	}
	for i := range n.Fields {
		if n.Fields[i].Name == name {
			return n.children[i]
		}
	}
	return nil
}

// cutTag returns the branch that the only key of v names, and that key's value. It returns nil and v
// for any other value.
func cutTag(union *node, v reflect.Value) (branch *node, content reflect.Value) {
	if !isStringMap(v) || v.Len() != 1 {
		return nil, v
	}
	entries := v.MapRange()
	entries.Next()
	index, namesBranch := union.indexes[entries.Key().String()]
	if !namesBranch {
		return nil, v
	}
	return union.children[index], entries.Value()
}

func withTag(branch *node, v reflect.Value) reflect.Value {
	return reflect.ValueOf(map[string]any{branch.name: interfaceOf(v)})
}
