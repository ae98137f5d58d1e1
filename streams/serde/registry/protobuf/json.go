package protobuf

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/moldau/moldau/streams/serde/registry"
)

// NewJSONCodec returns the conversions of schema s for a [registry.Transcoder], in Protobuf's JSON
// mapping. A confluent.type.Decimal is a JSON number. An Any whose type is neither in the schema nor well
// known has its bytes in "value", in base64.
func NewJSONCodec(s registry.Schema) (registry.JSONCodec, error) {
	file, err := compile(s)
	if err != nil {
		return registry.JSONCodec{}, fmt.Errorf("invalid Protobuf schema: %w", err)
	}
	if withDeclaredEntries(s.Text) != nil {
		return NewFileJSONCodec(file, registry.MessageIndexes(registry.MapEntriesCounted))
	}
	return NewFileJSONCodec(file)
}

// NewFileJSONCodec is like [NewJSONCodec] for a schema that has been linked. Of the options, only
// [registry.MessageIndexes] applies.
func NewFileJSONCodec(file protoreflect.FileDescriptor, opts ...registry.Option) (registry.JSONCodec, error) {
	if file.Messages().Len() == 0 {
		return registry.JSONCodec{}, errors.New("the Protobuf schema has no message")
	}
	files := new(protoregistry.Files)
	if err := registerWithImports(files, file); err != nil {
		return registry.JSONCodec{}, fmt.Errorf("invalid Protobuf schema: %w", err)
	}
	c := jsonCodec{file: file, types: anyTypes{dynamicpb.NewTypes(files)}}
	c.countsEntries = registry.MapEntriesOf(opts) == registry.MapEntriesCounted
	c.widths.byType = map[protoreflect.FullName]int{}
	for linked := range files.RangeFiles {
		c.widths.add(linked)
	}
	_, err := files.FindDescriptorByName(decimalName)
	c.hasDecimals = err == nil
	_, c.hasAny = c.widths.byType[anyName]
	return registry.JSONCodec{ToJSON: c.toJSON, Writer: c.writer, Indexes: c.indexes}, nil
}

func registerWithImports(files *protoregistry.Files, file protoreflect.FileDescriptor) error {
	if _, err := files.FindFileByPath(file.Path()); err == nil {
		return nil
	}
	for i := range file.Imports().Len() {
		if err := registerWithImports(files, file.Imports().Get(i).FileDescriptor); err != nil {
			return err
		}
	}
	return files.RegisterFile(file)
}

type jsonCodec struct {
	file          protoreflect.FileDescriptor
	types         anyTypes // for extensions and the content of an Any
	widths        widths
	hasDecimals   bool
	hasAny        bool
	countsEntries bool // message indexes count the entry types of maps
}

// depthMax limits the nesting of messages, as Protobuf's Java library does.
const depthMax = 100

// cutMessage returns the type that the message indexes at the start of payload name, and the rest.
func (c jsonCodec) cutMessage(payload []byte) (protoreflect.MessageDescriptor, []byte, error) {
	path, rest, err := cutIndexes(nil, payload)
	if err == nil {
		if found := c.chooseMessage(path, rest); found != nil {
			return found, rest, nil
		}
		const shownIndexesMax = 10 // corrupt data can have a very long path
		err = fmt.Errorf("the schema has no message %v", path[:min(len(path), shownIndexesMax)])
	}
	// KafkaJS writes the first message without indexes, so its payload is empty or starts with a field.
	_, _, fieldLength := protowire.ConsumeField(payload)
	if len(payload) == 0 || fieldLength > 0 {
		return c.file.Messages().Get(0), payload, nil
	}
	return nil, nil, err
}

// chooseMessage returns the type at path, or nil. Clients disagree on whether the indexes count the entry
// types of maps. The way of the schema's text applies, unless only the other type fits the data.
func (c jsonCodec) chooseMessage(path []int, data []byte) protoreflect.MessageDescriptor {
	var found []protoreflect.MessageDescriptor
	for _, countEntries := range []bool{c.countsEntries, !c.countsEntries} {
		if m := messageAt(c.file, path, countEntries); m != nil && !m.IsMapEntry() && !slices.Contains(found, m) {
			found = append(found, m)
		}
	}
	fits := func(descriptor protoreflect.MessageDescriptor) bool {
		m, err := c.unmarshal(descriptor, data)
		return err == nil && len(m.GetUnknown()) == 0
	}
	switch {
	case len(found) == 0:
		return nil
	case len(found) == 2 && !fits(found[0]) && fits(found[1]):
		return found[1]
	}
	return found[0]
}

func (c jsonCodec) unmarshal(descriptor protoreflect.MessageDescriptor, data []byte) (*dynamicpb.Message, error) {
	m := dynamicpb.NewMessage(descriptor)
	return m, proto.UnmarshalOptions{Resolver: c.types, RecursionLimit: depthMax}.Unmarshal(data, m)
}

func (c jsonCodec) toJSON(payload []byte) (text []byte, message string, err error) {
	descriptor, payload, err := c.cutMessage(payload)
	if err != nil {
		return nil, "", err
	}
	m, err := c.unmarshal(descriptor, payload)
	if err != nil {
		return nil, "", err
	}
	if err := c.checkJSONSize(m, len(payload)); err != nil {
		return nil, "", err
	}
	text, err = protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true, Resolver: c.types}.Marshal(m)
	if err == nil && c.hasDecimals {
		text, err = replaceDecimals(text, descriptor, decimalToNumber)
	}
	return text, string(descriptor.FullName()), err
}

// selectedPath returns the path of the message that s names, by default the first, or nil.
func (c jsonCodec) selectedPath(s registry.Selector) []int {
	if s.Message == "" {
		return []int{0}
	}
	return pathOf(c.file, s.Message, c.countsEntries)
}

func (c jsonCodec) indexes(s registry.Selector) []byte { return appendIndexes(nil, c.selectedPath(s)) }

func (c jsonCodec) writer(s registry.Selector) (func([]byte) ([]byte, error), error) {
	path := c.selectedPath(s)
	if path == nil {
		return nil, fmt.Errorf("the schema has no message %s", s.Message)
	}
	descriptor := messageAt(c.file, path, c.countsEntries)
	unmarshal := protojson.UnmarshalOptions{Resolver: c.types, RecursionLimit: depthMax}
	return func(text []byte) (_ []byte, err error) {
		if c.hasDecimals {
			if text, err = replaceDecimals(text, descriptor, numberToDecimal); err != nil {
				return nil, err
			}
		}
		m := dynamicpb.NewMessage(descriptor)
		if err := unmarshal.Unmarshal(text, m); err != nil {
			return nil, err
		}
		return proto.MarshalOptions{Deterministic: true}.MarshalAppend(appendIndexes(nil, path), m)
	}, nil
}

// pathOf returns the path of a message, or nil.
func pathOf(file protoreflect.FileDescriptor, name string, countEntries bool) (path []int) {
	messages := file.Messages()
	for part := range strings.SplitSeq(strings.TrimPrefix(name, string(file.Package())+"."), ".") {
		found := messages.ByName(protoreflect.Name(part))
		if found == nil || found.IsMapEntry() {
			return nil
		}
		index := 0
		for i := range found.Index() {
			if countEntries || !messages.Get(i).IsMapEntry() {
				index++
			}
		}
		path = append(path, index)
		messages = found.Messages()
	}
	return path
}

// compile links s with its references and the well-known types.
func compile(s registry.Schema) (protoreflect.FileDescriptor, error) {
	const root = "<schema>"
	texts := map[string]string{root: s.Text}
	// One name can be reached in several versions. The direct references come last, so that they
	// win.
	for _, r := range append(s.AllReferences(), s.References...) {
		texts[r.Name] = r.Text
	}
	resolve := func(path string) (protocompile.SearchResult, error) {
		text, ok := texts[path]
		if !ok {
			return protocompile.SearchResult{}, fmt.Errorf("import %s: %w", path, fs.ErrNotExist)
		}
		if file := withDeclaredEntries(text); file != nil {
			file.Name = &path
			return protocompile.SearchResult{Proto: file}, nil
		}
		// A schema is either the text of a .proto file or its descriptor in base64.
		if _, err := base64.StdEncoding.DecodeString(text); err != nil {
			return protocompile.SearchResult{Source: strings.NewReader(text)}, nil
		}
		file, err := parse(text)
		if err == nil {
			file.Name = &path
			addJSONNames(file.GetMessageType())
		}
		return protocompile.SearchResult{Proto: file}, err
	}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(protocompile.ResolverFunc(resolve))}
	files, err := compiler.Compile(context.Background(), root)
	if err != nil {
		return nil, err
	}
	return files[0], nil
}

// withDeclaredEntries returns the descriptor of a text that declares the entry types of its maps, which
// the compiler would refuse. It returns nil for any other text.
func withDeclaredEntries(text string) *descriptorpb.FileDescriptorProto {
	file, err := parse(text)
	if err != nil || !markMapEntries(file.GetMessageType()) {
		return nil
	}
	return file
}

// addJSONNames adds the default JSON names. Clients omit them from a descriptor, and the compiler
// would take them to be empty.
func addJSONNames(messages []*descriptorpb.DescriptorProto) {
	for _, m := range messages {
		for _, field := range m.GetField() {
			if field.JsonName == nil {
				field.JsonName = new(defaultJSONName(field.GetName()))
			}
		}
		addJSONNames(m.GetNestedType())
	}
}

// messageAt returns the message at path, or nil. No index may be negative, which cutIndexes
// ensures. Clients disagree on whether a path counts the entry types of maps.
func messageAt(file protoreflect.FileDescriptor, path []int, countEntries bool) (found protoreflect.MessageDescriptor) {
	messages := file.Messages()
	for _, index := range path {
		var counted []protoreflect.MessageDescriptor
		for i := range messages.Len() {
			if m := messages.Get(i); countEntries || !m.IsMapEntry() {
				counted = append(counted, m)
			}
		}
		if index >= len(counted) {
			return nil
		}
		found = counted[index]
		messages = found.Messages()
	}
	return found
}
