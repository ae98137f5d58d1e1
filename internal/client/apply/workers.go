package apply

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
)

// The fields of a worker are the flags of its command, which this package does not know. It passes them to
// Sources.Workers, and learns from the result what the worker needs in the cluster.

// RunSection has the settings of the process that runs the workers.
const RunSection = "run"

// WorkerSections returns the names of the sections that list workers.
func WorkerSections() []string { return []string{"sources", "hooks", "pipes", "deliveries", "sinks"} }

// A Declaration is a worker, or the RunSection, as the file has it.
type Declaration struct {
	Section string
	Name    string  // for the RunSection, that of its user, which may be empty
	Fields  []Field // without that name

	at  position
	dir string
}

// A Field is a key of a Declaration with its values.
type Field struct {
	Name   string
	Values []Value
	IsList bool

	at position
}

// A Value is a text, or names the file or the variable that has one. In a mapping, it has its key as the label.
type Value struct{ Label, Text, File, Variable string }

// Path returns a path of the file as one for the process.
func (d *Declaration) Path(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(d.dir, path)
}

// Mistake gives an error the line of a field, or of the declaration if it lacks that field.
func (d *Declaration) Mistake(field string, err error) error {
	at := d.at
	if i := slices.IndexFunc(d.Fields, func(f Field) bool { return f.Name == field }); i >= 0 {
		at = d.Fields[i].at
	}
	return &Mistake{at: at, Err: err}
}

// Needs says what a worker needs in the cluster.
type Needs struct {
	System admin.ConnectorSystem
	Kind   admin.ConnectorKind

	Inputs        []string // the topics that it reads, without patterns
	Patterns      []string // of further topics that it reads or writes, and that are not created
	AwaitsInputs  bool     // it can start without them
	Outputs       []Output
	HasStart      bool // the file says where a new pipe starts
	NeedsMode     bool // the pipe would stop between compacted topics
	ConsumesQueue bool // it consumes the queue that has its name, and Inputs has at most one topic

	ACLs  []access.ACL // without a principal
	Notes []string

	// Expressions and Revision are those of a connector.Expressions.
	Expressions, Revision string
}

// Output is a topic that a worker writes.
type Output struct {
	// Name ends with * for those that are known only at run time. They are created if a worker reads them.
	Name       string
	Partitions int32 // 0 for the default
	Configs    map[string]string
	// Like lists the topics from which it inherits its partitions, and how it keeps records.
	Like []string
}

// Allow adds ACLs. In a name with a *, only the part before it counts, as a prefix.
func (n *Needs) Allow(resource access.Resource, name string, operations ...access.Operation) {
	acl := access.ACL{Resource: resource, Pattern: access.Literal, Host: access.Wildcard, Permission: access.Allow}
	prefix, _, isPattern := strings.Cut(name, "*")
	if isPattern {
		acl.Pattern = access.Prefixed
	}
	if prefix == "" {
		n.Notes = append(n.Notes, "its topics may have any name, so their ACLs must be in the section acls, "+
			"and no topic is pruned")
		return
	}
	acl.Name = prefix
	for _, acl.Operation = range operations {
		n.ACLs = append(n.ACLs, acl)
	}
}

// NewNeeds returns what every connector needs, to report its status and to find its copies.
func NewNeeds(system admin.ConnectorSystem, kind admin.ConnectorKind, name string) Needs {
	n := Needs{System: system, Kind: kind}
	n.Allow(access.Topic, system.StatusTopic(), access.Create, access.Read, access.Write)
	n.Allow(access.Group, system.ID(kind, name)+".*", access.Read) // the dot keeps out longer names
	return n
}

type worker struct {
	Needs
	at   position
	name string
}

func (w worker) String() string { return fmt.Sprintf("%s %s", w.Kind, w.name) }

// decodeWorkers decodes the sections of one document.
func (d *decoder) decodeWorkers(o object) {
	if o.has(RunSection) {
		settings := d.decodeDeclaration(o.get(RunSection), "user")
		d.checkUserName(settings.at, settings.Name)
		d.declare(settings.at, "the section run of "+d.file)
		d.manifest.runUsers[d.file] = settings.Name
		d.findNeeds(settings)
	}
	for _, section := range WorkerSections() {
		for _, item := range d.items(o.get(section)) {
			d.decodeWorker(item)
		}
	}
}

func (d *decoder) decodeWorker(item field) {
	mistakesBefore := len(d.mistakes)
	declaration := d.decodeDeclaration(item, "name")
	if len(d.mistakes) > mistakesBefore {
		return
	}
	if declaration.Name == "" {
		d.mistakes.addf(item.at, "name is missing")
		return
	}
	if needs, ok := d.findNeeds(declaration); ok {
		w := worker{Needs: needs, at: item.at, name: declaration.Name}
		d.declare(w.at, w.String())
		d.addToDigest(fmt.Sprint(needs)) // they may follow from other files
		d.manifest.workers = append(d.manifest.workers, w)
	}
}

func (d *decoder) findNeeds(declaration *Declaration) (_ Needs, ok bool) {
	if d.sources.Workers == nil {
		d.mistakes.addf(declaration.at, "the section %s is not supported here", declaration.Section)
		return Needs{}, false
	}
	needs, err := d.sources.Workers(declaration)
	d.mistakes = append(d.mistakes, mistakesIn(err)...)
	return needs, err == nil
}

func (d *decoder) decodeDeclaration(item field, nameKey string) *Declaration {
	declaration := &Declaration{Section: item.name, at: item.at, dir: d.dir}
	for _, f := range d.fields(item) {
		// In "secret:text", which results from a missing space, the key has the secret.
		name, _, lacksSpace := strings.Cut(f.name, ":")
		switch {
		case lacksSpace:
			d.mistakes.addf(f.at, "%s needs a space after its colon", name)
		case name == nameKey:
			declaration.Name = d.text(f)
		case !strings.HasPrefix(name, "x-"):
			declaration.Fields = append(declaration.Fields, d.decodeField(f))
		}
	}
	return declaration
}

func (d *decoder) decodeField(f field) Field {
	decoded := Field{Name: f.name, IsList: f.value.Kind == yaml.SequenceNode, at: f.at}
	for _, item := range d.oneOrMany(f) {
		if item.value.Kind != yaml.MappingNode || isReference(item.value) {
			decoded.Values = append(decoded.Values, d.decodeValue(item))
			continue
		}
		for _, member := range d.fields(item) {
			label := member.name
			member.name = f.name // the label may be a secret in the wrong place
			value := d.decodeValue(member)
			value.Label = label
			decoded.Values = append(decoded.Values, value)
		}
	}
	if len(decoded.Values) == 0 {
		d.mistakes.addf(f.at, "%s is empty", f.name)
	}
	return decoded
}

// isReference reports whether a node is {file: PATH} or {env: NAME}.
func isReference(n *yaml.Node) bool {
	isPair := n.Kind == yaml.MappingNode && len(n.Content) == 2 && followAlias(n.Content[1]).Kind == yaml.ScalarNode
	return isPair && (n.Content[0].Value == "file" || n.Content[0].Value == "env")
}

func (d *decoder) decodeValue(f field) Value {
	if isNull(f.value) {
		d.mistakes.addf(f.at, "%s has no value; a list needs [a, b], and an expression with braces or a comma "+
			"needs single quotes", f.name)
		return Value{}
	}
	if !isReference(f.value) {
		if f.value.Kind == yaml.MappingNode {
			d.mistakes.addf(f.at, "%s: expected {file: PATH} or {env: NAME}, or quotes around a text", f.name)
			return Value{}
		}
		return Value{Text: d.text(f)}
	}
	name := d.text(field{at: f.at, name: f.name, value: followAlias(f.value.Content[1])})
	if f.value.Content[0].Value == "env" {
		return Value{Variable: name}
	}
	return Value{File: name}
}

// userOf returns the user of a worker's own file, or else the only one of all files. It may be empty.
func (m *Manifest) userOf(w worker) string {
	if own, hasOwn := m.runUsers[w.at.file]; hasOwn || len(m.runUsers) != 1 {
		return own
	}
	return slices.Collect(maps.Values(m.runUsers))[0]
}
