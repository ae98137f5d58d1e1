package schemaformat

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	// maxImportPaths limits the ways in which one file sees other files. The compiler
	// (protocompile), which validates a new schema, searches each of them for each name, and public
	// imports can make their number exponential.
	maxImportPaths = 2 * maxReferences
	// maxNameSearches limits the searches of one file for one candidate name, in the whole schema.
	maxNameSearches = 4 << 20
	// The compiler compares the members of a message with each other.
	maxFields          = 10_000
	maxExtensionRanges = 100
)

var errTooManyImports = errors.New("resolving the type names takes too long: use fewer imports, or qualify the names")

type protoFile struct {
	descriptor *fileProto
	isStandard bool // it is in google/protobuf, so the compiler needs no text for it
	// countsEntries is set if the text declares the entry type of a map before another message.
	countsEntries bool
	isLoading     bool
	// visible has the file, its imports and their public imports, once for each way to reach them.
	visible []*protoFile
	// exported has those of visible that a file sees by importing this one.
	exported []*protoFile
}

type symbolKind int

const (
	messageSymbol symbolKind = iota + 1
	enumSymbol
	extensionSymbol
)

type protoSymbol struct {
	kind    symbolKind
	file    *protoFile
	message *messageProto // nil for the other kinds
	enum    *enumProto    // likewise
}

// A protoLoader parses the files that a schema imports, and resolves the names in them. It does not
// leave that to the compiler, so that a stored schema which the compiler refuses can still be
// printed and compared.
type protoLoader struct {
	schema   *protoSchema
	texts    map[string]string // of the references, by path
	validate bool
	searches int // so far, against maxNameSearches
	err      error

	// The file whose names are being resolved, and the files that it sees.
	file      *protoFile
	isVisible map[*protoFile]bool
}

func loadProtoFiles(documents []document, validate bool) (*protoSchema, error) {
	s := &protoSchema{
		files:     make(map[string]*protoFile),
		symbols:   make(map[string]protoSymbol),
		fullNames: make(map[*string]string),
	}
	l := &protoLoader{schema: s, texts: make(map[string]string), validate: validate}
	for _, d := range documents[1:] {
		l.texts[d.name] = d.text
	}
	l.texts[rootPath] = documents[0].text
	var err error
	s.root, err = l.load(rootPath)
	return s, err
}

// load returns a file after loading its imports, or nil if nothing has that path.
func (l *protoLoader) load(path string) (*protoFile, error) {
	if f := l.schema.files[path]; f != nil {
		if f.isLoading {
			return nil, fmt.Errorf("the imports form a cycle through %.200q", path)
		}
		return f, nil
	}
	f, err := l.parse(path)
	if f == nil || err != nil {
		return nil, err
	}
	l.schema.files[path] = f
	f.isLoading = true
	if err := l.loadImports(f); err != nil {
		return nil, err
	}
	f.isLoading = false
	l.resolveFile(f)
	return f, l.err
}

func (l *protoLoader) parse(path string) (*protoFile, error) {
	text, ok := l.texts[path]
	if !ok {
		text, ok = BuiltInProtoFile(path) // Confluent's and google/type, which the compiler lacks
	}
	if ok {
		descriptor, err := parseProtoFile(path, text)
		countsEntries := markMapEntries(descriptor.GetMessageType())
		return &protoFile{descriptor: descriptor, countsEntries: countsEntries}, err
	}
	if standard, err := protoregistry.GlobalFiles.FindFileByPath(path); err == nil && isStandardPath(path) {
		return &protoFile{descriptor: protodesc.ToFileDescriptorProto(standard), isStandard: true}, nil
	}
	return nil, nil
}

func isStandardPath(path string) bool { return strings.HasPrefix(path, "google/protobuf/") }

func (l *protoLoader) loadImports(f *protoFile) error {
	f.visible = []*protoFile{f}
	f.exported = []*protoFile{f}
	isPublic := indexSet(f.descriptor.GetPublicDependency())
	for i, path := range f.descriptor.GetDependency() {
		imported, err := l.load(path)
		if err != nil {
			return err
		}
		if imported == nil {
			continue
		}
		f.visible = append(f.visible, imported.exported...)
		if isPublic[i] {
			f.exported = append(f.exported, imported.exported...)
		}
		if len(f.visible) > maxImportPaths {
			return errTooManyImports
		}
	}
	return nil
}

func indexSet(indexes []int32) map[int]bool {
	set := make(map[int]bool)
	for _, i := range indexes {
		set[int(i)] = true
	}
	return set
}

func (l *protoLoader) fail(err error) {
	if l.err == nil {
		l.err = err
	}
}

func qualify(scope, name string) string {
	if scope == "" {
		return name
	}
	return scope + "." + name
}

func (l *protoLoader) resolveFile(f *protoFile) {
	l.file = f
	l.isVisible = make(map[*protoFile]bool)
	for _, visible := range f.visible {
		l.isVisible[visible] = true
	}
	d := f.descriptor
	scope := d.GetPackage()
	l.define(scope, d.GetMessageType(), d.GetEnumType(), d.GetExtension())
	l.resolveOptions(scope, d.GetOptions())
	l.resolveMembers(scope, d.GetMessageType(), d.GetEnumType(), d.GetExtension())
	for _, service := range d.GetService() {
		l.fail(checkNameLength(qualify(scope, service.GetName())))
		l.resolveOptions(scope, service.GetOptions())
		for _, method := range service.GetMethod() {
			l.resolveType(scope, method.InputType, method.GetName())
			l.resolveType(scope, method.OutputType, method.GetName())
			l.resolveOptions(scope, method.GetOptions())
		}
	}
}

func (l *protoLoader) define(scope string, messages []*messageProto, enums []*enumProto, extensions []*fieldProto) {
	add := func(name string, symbol protoSymbol) string {
		fullName := qualify(scope, name)
		l.fail(checkNameLength(fullName))
		symbol.file = l.file
		l.schema.symbols[fullName] = symbol
		return fullName
	}
	for _, m := range messages {
		fullName := add(m.GetName(), protoSymbol{kind: messageSymbol, message: m})
		if l.err != nil {
			return
		}
		l.define(fullName, m.GetNestedType(), m.GetEnumType(), m.GetExtension())
	}
	for _, enum := range enums {
		add(enum.GetName(), protoSymbol{kind: enumSymbol, enum: enum})
	}
	for _, extension := range extensions {
		add(extension.GetName(), protoSymbol{kind: extensionSymbol})
	}
}

func (l *protoLoader) resolveMembers(scope string, messages []*messageProto, enums []*enumProto, fields []*fieldProto) {
	for _, m := range messages {
		if l.err != nil {
			return
		}
		l.resolveMessage(qualify(scope, m.GetName()), m)
	}
	for _, enum := range enums {
		l.resolveOptions(scope, enum.GetOptions())
		for _, value := range enum.GetValue() {
			l.resolveOptions(scope, value.GetOptions())
		}
	}
	for _, field := range fields {
		l.fail(checkNameLength(field.GetName()))
		l.resolveType(scope, field.TypeName, field.GetName())
		l.resolveType(scope, field.Extendee, field.GetName())
		l.resolveOptions(scope, field.GetOptions())
	}
}

func (l *protoLoader) resolveMessage(scope string, m *messageProto) {
	if len(m.GetField()) > maxFields || len(m.GetExtensionRange()) > maxExtensionRanges {
		l.fail(fmt.Errorf("%s has more than %d fields or %d extension ranges", scope, maxFields, maxExtensionRanges))
	}
	l.resolveOptions(scope, m.GetOptions())
	l.resolveMembers(scope, m.GetNestedType(), m.GetEnumType(), m.GetField())
	l.resolveMembers(scope, nil /* messages */, nil /* enums */, m.GetExtension())
	for _, oneof := range m.GetOneofDecl() {
		l.fail(checkNameLength(oneof.GetName()))
		l.resolveOptions(scope, oneof.GetOptions())
	}
	for _, r := range m.GetExtensionRange() {
		l.resolveOptions(scope, r.GetOptions())
	}
}

// resolveType resolves the name of a message or an enum, unless it is nil. user is for the error.
func (l *protoLoader) resolveType(scope string, name *string, user string) {
	if name == nil {
		return
	}
	isFound := l.resolve(scope, name, func(kind symbolKind) bool { return kind != extensionSymbol })
	if !isFound && l.validate && l.err == nil {
		l.fail(fmt.Errorf("%.600s: unknown type %.200q: %s", qualify(scope, user), *name, l.remedyForUnknownType()))
	}
}

func (l *protoLoader) remedyForUnknownType() string {
	var missing []string
	for _, path := range l.file.descriptor.GetDependency() {
		if l.schema.files[path] == nil {
			missing = append(missing, fmt.Sprintf("%.200q", path))
		}
	}
	if len(missing) == 0 {
		return "define it, or import it and add a reference for that import"
	}
	return fmt.Sprintf("add a reference for the import %.1000s", strings.Join(missing, " or "))
}

func (l *protoLoader) resolveOptions(scope string, options protoOptions) {
	for _, option := range options.GetUninterpretedOption() {
		// Each bracket in the value may enclose the name of an extension.
		if !l.spend(1 + strings.Count(option.GetAggregateValue(), "[")) {
			return
		}
		for _, part := range option.GetName() {
			if part.GetIsExtension() {
				l.resolve(scope, part.NamePart, func(kind symbolKind) bool { return kind == extensionSymbol })
			}
		}
	}
}

// spend accounts for the compiler's searches for some names, and reports whether loading may go on.
func (l *protoLoader) spend(names int) bool {
	l.searches += names * len(l.file.visible)
	if l.searches > maxNameSearches {
		l.fail(errTooManyImports)
	}
	return l.err == nil
}

// resolve searches from the innermost scope outward, and records the full name if it finds one.
func (l *protoLoader) resolve(scope string, name *string, isWanted func(symbolKind) bool) bool {
	l.fail(checkNameLength(*name))
	relative, isQualified := strings.CutPrefix(*name, ".")
	if isQualified {
		scope = ""
	}
	for l.spend(1) {
		candidate := qualify(scope, relative)
		if symbol := l.schema.symbols[candidate]; l.isVisible[symbol.file] && isWanted(symbol.kind) {
			l.schema.fullNames[name] = candidate
			return true
		}
		if scope == "" {
			break
		}
		scope = scope[:max(strings.LastIndexByte(scope, '.'), 0)] // the enclosing scope, or "" without a dot
	}
	return false
}
