package schemaformat

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

var errEditions = errors.New("editions are not supported: use proto2 or proto3")

// parseProtoFile accepts text or a descriptor in base64. A descriptor is printed and then parsed,
// so that both forms pass the same checks. It loses its custom options.
func parseProtoFile(path, text string) (*fileProto, error) {
	if encoded, ok := decodeBase64(text); ok {
		file, err := unmarshalDescriptor(encoded, new(protoregistry.Types))
		if err != nil {
			return nil, err
		}
		text, err = printDescriptor(file)
		if err != nil {
			return nil, err
		}
	}
	return parseProtoText(path, text)
}

// decodeBase64 recognizes a descriptor. Each declaration in a text has a character that base64 lacks.
func decodeBase64(text string) ([]byte, bool) {
	encoded, err := base64.StdEncoding.DecodeString(text)
	return encoded, err == nil
}

func unmarshalDescriptor(encoded []byte, extensions protoregistry.ExtensionTypeResolver) (*fileProto, error) {
	file := new(fileProto)
	unmarshal := proto.UnmarshalOptions{Resolver: extensions, RecursionLimit: maxDepth}
	if err := unmarshal.Unmarshal(encoded, file); err != nil {
		return nil, fmt.Errorf("the text is neither a .proto file nor a descriptor in base64: %w", err)
	}
	if file.GetSyntax() == "editions" {
		return nil, errEditions
	}
	return file, nil
}

func parseProtoText(path, text string) (file *fileProto, err error) {
	// The compiler guards its parser in the same way.
	defer func() {
		if cause := recover(); cause != nil {
			file, err = nil, fmt.Errorf("the text cannot be parsed: %v", cause)
		}
	}()
	tree, err := parser.Parse(path, strings.NewReader(text), reporter.NewHandler(nil))
	if err != nil {
		return nil, err
	}
	if tree.Edition != nil {
		return nil, errEditions
	}
	tokens, err := tokensOf(tree)
	if err != nil {
		return nil, err
	}
	if !hasLongLine(text) {
		return descriptorOf(tree)
	}
	// Computing a column takes time in proportion to it, so long lines are broken.
	tree, err = parser.Parse(path, strings.NewReader(strings.Join(tokens, "\n")), reporter.NewHandler(nil))
	if err == nil {
		file, err = descriptorOf(tree)
	}
	return file, withoutPosition(err)
}

func hasLongLine(text string) bool {
	for line := range strings.Lines(text) {
		if len(line) > 4096 {
			return true
		}
	}
	return false
}

// tokensOf returns the text of each token. It limits the nesting of brackets and of dotted names,
// which the later steps follow by recursion.
func tokensOf(tree *ast.FileNode) (tokens []string, err error) {
	depth, dots := 0, 0
	sequence := tree.Tokens()
	for token, ok := sequence.First(); ok; token, ok = sequence.Next(token) {
		text := tree.TokenInfo(token).RawText()
		switch text {
		case "{", "[", "<":
			depth++
			dots = 0
		case "}", "]", ">":
			depth--
			dots = 0
		case "=", ";":
			dots = 0
		case ".":
			dots++
		}
		if depth+dots > maxDepth {
			return nil, errTooDeep
		}
		tokens = append(tokens, text)
	}
	return tokens, nil
}

func descriptorOf(tree *ast.FileNode) (*fileProto, error) {
	result, err := parser.ResultFromAST(tree, false /* validate */, reporter.NewHandler(nil))
	if err != nil {
		return nil, err
	}
	file := result.FileDescriptorProto()
	markMapEntries(file.GetMessageType())
	return file, nil
}

// markMapEntries interprets "option map_entry = true". Other registries print the maps of a
// descriptor with it, although the language forbids that.
func markMapEntries(messages []*messageProto) {
	isMapEntry := func(o *descriptorpb.UninterpretedOption) bool {
		name := o.GetName()[0]
		return name.GetNamePart() == "map_entry" && !name.GetIsExtension() && o.GetIdentifierValue() == "true"
	}
	for _, m := range messages {
		if slices.ContainsFunc(m.GetOptions().GetUninterpretedOption(), isMapEntry) {
			m.Options.UninterpretedOption = slices.DeleteFunc(m.Options.UninterpretedOption, isMapEntry)
			m.Options.MapEntry = new(true)
		}
		markMapEntries(m.GetNestedType())
	}
}

// printDescriptor returns the text of a descriptor that a client has sent.
func printDescriptor(file *fileProto) (string, error) {
	var err error
	walkDescriptor(file.ProtoReflect(), func(m protoreflect.Message) {
		named, ok := m.Interface().(interface{ GetName() string })
		if ok && m.Interface() != file && !protoreflect.Name(named.GetName()).IsValid() {
			err = fmt.Errorf("the descriptor has the invalid name %.100q", named.GetName())
		}
	})
	if err != nil {
		return "", err
	}
	out := &textBuffer{limit: MaxTextBytes}
	(&protoPrinter{out: out}).printFile(file)
	return out.result()
}
