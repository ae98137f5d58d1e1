package schemaformat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A Direction says which of two schemas has to read the data of the other.
type Direction int

const (
	// Backward requires that the new schema reads data that was written with the old one.
	Backward Direction = iota
	// Forward requires that the old schema reads data that is written with the new one.
	Forward
)

// A Policy is the "compatibilityPolicy" of a subject. Only JSON Schema has a use for it. Any value
// other than Lenient means Strict.
type Policy string

const (
	// Strict assumes that a document may have any property that its schema allows.
	Strict Policy = "STRICT"
	// Lenient assumes that documents have only declared properties, and that readers ignore those
	// that they do not know. Optional properties can then be added and removed. A schema for the
	// additional properties counts as their declaration.
	Lenient Policy = "LENIENT"
)

// An Incompatibility is one reason why a schema cannot read the data of another.
type Incompatibility struct {
	// Path names the field, such as "Order.items[].price". It is empty for the schema as a whole.
	Path string
	// Message says what would break, in terms of "the old schema" and "the new schema".
	Message string

	isMisreading bool // the reader would accept the data, but give it another meaning
}

func (i Incompatibility) String() string {
	if i.Path == "" {
		return i.Message
	}
	return i.Path + ": " + i.Message
}

// ErrTooComplex means that a comparison exceeded its budget, so that the verdict is unknown.
var ErrTooComplex = errors.New("the schemas are too complex to compare: simplify their unions and recursive types, " +
	"or set the subject's compatibility level to NONE")

// Check returns up to 20 reasons why next may not follow previous, and none if it may. The levels
// FULL and *_TRANSITIVE take several calls. The only error is ErrTooComplex.
func Check(previous, next *Schema, direction Direction, policy Policy) ([]Incompatibility, error) {
	if previous.schemaType != next.schemaType {
		message := fmt.Sprintf("the schema type changes from %s to %s", previous.schemaType, next.schemaType)
		return []Incompatibility{{Message: message}}, nil
	}
	c := &checker{
		reader:    "the new schema",
		writer:    "the old schema",
		isLenient: policy == Lenient,
		stepsLeft: maxSteps,
		results:   make(map[typePair][]problem),
	}
	reader, writer := next, previous
	if direction == Forward {
		reader, writer = writer, reader
		c.reader, c.writer = c.writer, c.reader
		c.isWriterNewer = true
	}
	problems := reader.model.checkReads(writer.model, c)
	if c.stepsLeft < 0 {
		return nil, ErrTooComplex
	}
	var found []Incompatibility
	for _, p := range problems {
		found = append(found, Incompatibility{Path: p.at.String(), Message: p.message, isMisreading: p.isMisreading})
	}
	return found, nil
}

// CheckEarlier is Check for any version of a subject, up to the latest. It leaves out the misreadings
// that the latest version has too, as after an import, because no schema could otherwise follow both
// at a transitive level. It calls latest only if it finds a misreading.
func CheckEarlier(
	earlier, next *Schema, latest func() (*Schema, error), direction Direction, policy Policy,
) ([]Incompatibility, error) {
	found, err := Check(earlier, next, direction, policy)
	if !slices.ContainsFunc(found, func(i Incompatibility) bool { return i.isMisreading }) {
		return found, err
	}
	registered, err := latest()
	if err != nil {
		return nil, err
	}
	known, err := Check(earlier, registered, direction, policy)
	isKnown := func(i Incompatibility) bool { return i.isMisreading && slices.Contains(known, i) }
	return slices.DeleteFunc(found, isKnown), err
}

const (
	maxProblems = 20
	// maxSteps is the budget of a comparison. A step is about one map lookup.
	maxSteps = 8 << 20
	// A remembered pair and a problem cost more, because they take memory.
	stepsPerPair    = 32
	stepsPerProblem = 16
	// maxTypeDepth limits the stack. Named types can nest deeper than their text does.
	maxTypeDepth = 2000
)

// A checker has the state of one comparison that all three languages need.
type checker struct {
	reader, writer string // the names of the two schemas in error texts
	isLenient      bool
	isWriterNewer  bool
	stepsLeft      int // negative once the budget is exceeded
	depth          int
	// results has the pairs that were compared or are being compared.
	results map[typePair][]problem
	// assumed lists the pairs in results that have no problems, oldest first.
	assumed []typePair
}

// A typePair holds pointers to a type of the reader and one of the writer.
type typePair struct{ reader, writer any }

type problem struct {
	at           *path
	message      string
	isMisreading bool
}

// spend takes steps from the budget, and reports whether the comparison may go on.
func (c *checker) spend(steps int) bool {
	c.stepsLeft -= steps
	return c.stepsLeft >= 0
}

// compareOnce returns the remembered result for a pair of types, or else that of compare.
//
// A recursive type meets its own pair again, which then counts as compatible. If the pair turns out
// not to be, the results that may rest on that assumption are forgotten. That matters because a
// union can succeed with another branch.
func (c *checker) compareOnce(pair typePair, compare func() []problem) []problem {
	if problems, ok := c.results[pair]; ok {
		return problems
	}
	if c.depth == maxTypeDepth {
		c.stepsLeft = -1 // too deep counts as too complex
	}
	if !c.spend(stepsPerPair) {
		return nil
	}
	start := len(c.assumed)
	c.assumed = append(c.assumed, pair)
	c.results[pair] = nil
	c.depth++
	problems := compare()
	c.depth--
	if len(problems) > 0 {
		for _, dependent := range c.assumed[start:] {
			delete(c.results, dependent)
		}
		c.assumed = c.assumed[:start]
		c.results[pair] = problems
	}
	return problems
}

// problemf returns one problem.
func (c *checker) problemf(at *path, format string, args ...any) []problem {
	if !c.spend(stepsPerProblem) {
		return nil
	}
	return []problem{{at: at, message: fmt.Sprintf(format, args...)}}
}

// misreadingf is problemf for data that the reader would accept with another meaning.
func (c *checker) misreadingf(at *path, format string, args ...any) []problem {
	problems := c.problemf(at, format, args...)
	for i := range problems {
		problems[i].isMisreading = true
	}
	return problems
}

// merge adds to problems, which the caller owns, those of more that are new and that fit.
func (c *checker) merge(problems, more []problem) []problem {
	c.spend(len(more))
	for _, p := range more {
		if len(problems) < maxProblems && !slices.Contains(problems, p) {
			problems = append(problems, p)
		}
	}
	return problems
}

// A path leads from the root of a schema to a field. The root is nil.
type path struct {
	parent *path
	name   string // of a field, or one of the constants below
}

const (
	arrayItems = "[]"
	anyKey     = "*"
)

func (p *path) child(name string) *path { return &path{p, name} }

func (p *path) String() string {
	var names []string
	for step := p; step != nil; step = step.parent {
		name := fmt.Sprintf("%.200s", step.name)
		if step.parent != nil && !strings.HasPrefix(name, "[") {
			name = "." + name
		}
		names = append(names, name)
	}
	slices.Reverse(names)
	return strings.Join(names, "")
}
