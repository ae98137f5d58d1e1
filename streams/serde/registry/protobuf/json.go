package protobuf

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/moldau/moldau/streams/serde/registry"
)

// NewJSONCodec returns the conversions of schema s for a [registry.Transcoder], in Protobuf's JSON
// mapping. It reads every message of the schema, and writes the first one.
func NewJSONCodec(s registry.Schema) (registry.JSONCodec, error) {
	file, err := compile(s)
	if err != nil {
		return registry.JSONCodec{}, fmt.Errorf("invalid Protobuf schema: %w", err)
	}
	if file.Messages().Len() == 0 {
		return registry.JSONCodec{}, errors.New("the Protobuf schema has no message")
	}
	return registry.JSONCodec{
		ToJSON: func(payload []byte) ([]byte, error) {
			path, payload, err := cutIndexes(nil, payload)
			if err != nil {
				return nil, err
			}
			descriptor := messageAt(file, path, false /* countEntries */)
			if descriptor == nil {
				descriptor = messageAt(file, path, true /* countEntries */)
			}
			if descriptor == nil {
				return nil, fmt.Errorf("the schema has no message %v", path)
			}
			m := dynamicpb.NewMessage(descriptor)
			if err := proto.Unmarshal(payload, m); err != nil {
				return nil, err
			}
			return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
		},
		FromJSON: func(text []byte) ([]byte, error) {
			m := dynamicpb.NewMessage(file.Messages().Get(0))
			if err := protojson.Unmarshal(text, m); err != nil {
				return nil, err
			}
			return proto.MarshalOptions{Deterministic: true}.MarshalAppend(appendIndexes(nil, []int{0}), m)
		},
	}, nil
}

// compile links s with its references and the well-known types.
func compile(s registry.Schema) (protoreflect.FileDescriptor, error) {
	const root = "<schema>"
	texts := map[string]string{root: s.Text}
	for _, r := range append(s.AllReferences(), s.References...) { // the version that s itself names counts
		texts[r.Name] = r.Text
	}
	resolve := func(path string) (protocompile.SearchResult, error) {
		text, ok := texts[path]
		if !ok {
			return protocompile.SearchResult{}, fmt.Errorf("import %s: %w", path, fs.ErrNotExist)
		}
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

// messageAt returns the message at path, or nil. Clients disagree on whether a path counts the entry
// types of maps.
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
