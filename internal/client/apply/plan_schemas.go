package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/schemaformat"
)

// subjectPlanner plans the subjects of the schema registry, each after those that it refers to.
type subjectPlanner struct {
	*planner
	registry *schemas.Client
	declared map[string]subject
	progress map[string]subjectProgress
	// versions holds the version that has the declared schema, for the subjects that have it already.
	versions map[string]int32
	states   map[string]subjectState // of the subjects that readSubjects has read
}

// subjectState is what the registry has of a declared subject.
type subjectState struct {
	schema   schemas.Schema   // the declared one, after resolveReferences
	settings schemas.Settings // the compatibility level and the mode, including inherited ones
	numbers  []int32          // of the versions
	// registered is the version that has the schema, or 0. The registry compares them, so that a difference in
	// layout is none.
	registered int32
	err        error
}

type subjectProgress int

const (
	notVisited subjectProgress = iota
	visiting                   // its references are being planned
	visited
)

func (p *planner) planSubjects(ctx context.Context) error {
	if len(p.manifest.subjects) == 0 {
		return nil
	}
	registry, err := p.cluster.Registry(ctx)
	if err != nil {
		p.mistakes.add(p.manifest.subjects[0].at, err)
		return nil
	}
	sp := &subjectPlanner{
		planner:  p,
		registry: registry,
		declared: map[string]subject{},
		progress: map[string]subjectProgress{},
		versions: map[string]int32{},
		states:   map[string]subjectState{},
	}
	for _, s := range p.manifest.subjects {
		sp.declared[s.name] = s
	}
	sp.readSubjects(ctx)
	for _, s := range p.manifest.subjects {
		sp.visit(ctx, s)
	}
	return nil
}

// readSubjects reads many subjects at once, each after the declared ones that it refers to. It leaves those
// in a cycle of references to planSubject.
func (sp *subjectPlanner) readSubjects(ctx context.Context) {
	isUnread := func(r schemaformat.Reference) bool {
		_, isDeclared := sp.declared[r.Subject]
		_, isRead := sp.states[r.Subject]
		return isDeclared && !isRead
	}
	for {
		ready := slices.DeleteFunc(slices.Clone(sp.manifest.subjects), func(s subject) bool {
			_, isRead := sp.states[s.name]
			return isRead || slices.ContainsFunc(s.schema.References, isUnread)
		})
		if len(ready) == 0 {
			return
		}
		states := admin.ReadEach(ready, func(s subject) subjectState { return sp.readSubject(ctx, s) })
		for i, s := range ready {
			sp.setState(s, states[i])
		}
	}
}

func (sp *subjectPlanner) setState(s subject, state subjectState) {
	sp.states[s.name] = state
	sp.versions[s.name] = state.registered
}

// readSubject changes nothing, neither in the registry nor in the plan.
func (sp *subjectPlanner) readSubject(ctx context.Context, s subject) subjectState {
	schema, err := sp.resolveReferences(ctx, s.schema)
	if err != nil {
		return subjectState{err: err}
	}
	if err := sp.checkNumberedReferences(ctx, s.schema); err != nil {
		return subjectState{err: err}
	}
	settings, err := sp.registry.Settings(ctx, s.name)
	if err != nil {
		return subjectState{err: err}
	}
	numbers, err := sp.registry.VersionNumbers(ctx, s.name, false /* withDeleted */)
	if err != nil && !schemas.IsNotFound(err) {
		return subjectState{err: err}
	}
	state := subjectState{schema: schema, settings: settings, numbers: numbers}
	if len(numbers) == 0 || hasPendingReference(schema) {
		return state
	}
	found, err := sp.registry.Find(ctx, s.name, schema)
	if found != nil {
		state.registered = found.Number
	}
	state.err = err
	return state
}

func (sp *subjectPlanner) visit(ctx context.Context, s subject) {
	if sp.progress[s.name] != notVisited {
		return
	}
	sp.progress[s.name] = visiting
	for _, r := range s.schema.References {
		if target, isDeclared := sp.declared[r.Subject]; isDeclared {
			sp.visit(ctx, target)
		}
	}
	if err := sp.planSubject(ctx, s); err != nil {
		sp.mistakes.addf(s.at, "subject %s: %w", s.name, err)
	}
	sp.progress[s.name] = visited
}

// resolveReferences fills in the versions that the file omits, which have the value schemas.Latest.
// A reference gets the version of the declared schema, or the latest one if its subject is not
// declared. It stays schemas.Latest if the plan has yet to register the declared schema.
func (sp *subjectPlanner) resolveReferences(ctx context.Context, s schemas.Schema) (schemas.Schema, error) {
	s.References = slices.Clone(s.References)
	for i, r := range s.References {
		_, isDeclared := sp.declared[r.Subject]
		switch {
		case r.Version != schemas.Latest:
		case sp.progress[r.Subject] == visiting:
			return s, fmt.Errorf("the references to %s form a cycle", r.Subject)
		case isDeclared:
			s.References[i].Version = cmp.Or(sp.versions[r.Subject], schemas.Latest)
		default:
			latest, err := sp.registry.Version(ctx, r.Subject, schemas.Latest)
			if err != nil {
				return s, fmt.Errorf("reference %s: %w", r.Name, err)
			}
			s.References[i].Version = latest.Number
		}
	}
	return s, nil
}

// checkNumberedReferences refuses a reference to a version that a declared subject does not have yet. The
// declared schema may get that number, but the file may mean another schema, which has it in another registry.
func (sp *subjectPlanner) checkNumberedReferences(ctx context.Context, s schemas.Schema) error {
	for _, r := range s.References {
		_, isDeclared := sp.declared[r.Subject]
		if !isDeclared || r.Version == schemas.Latest || r.Version == sp.versions[r.Subject] {
			continue
		}
		_, err := sp.registry.Version(ctx, r.Subject, r.Version)
		if schemas.IsNotFound(err) {
			return &admin.Error{
				Message: fmt.Sprintf("reference %s: subject %s has no version %d", r.Name, r.Subject, r.Version),
				Hint:    "omit the version to mean the declared schema, or copy older ones with: moldau schema import",
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hasPendingReference reports whether s refers to a schema that the plan has yet to register.
func hasPendingReference(s schemas.Schema) bool {
	return slices.ContainsFunc(s.References, func(r schemaformat.Reference) bool { return r.Version == schemas.Latest })
}

func (sp *subjectPlanner) planSubject(ctx context.Context, s subject) error {
	if _, isRead := sp.states[s.name]; !isRead {
		sp.setState(s, sp.readSubject(ctx, s))
	}
	state := sp.states[s.name]
	if state.err != nil {
		return state.err
	}
	sp.checkIsLatest(s, state)
	schema := state.schema
	settings := state.settings
	numbers := state.numbers
	isRegistered := state.registered > 0
	changesLevel := s.level != "" && s.level != settings.Level
	if isRegistered && !changesLevel {
		return nil
	}
	if settings.Mode != "" && settings.Mode != "READWRITE" {
		return fmt.Errorf("its mode is %s; see: moldau schema config %s", settings.Mode, humanize.ShellWord(s.name))
	}
	c := &Change{Action: Update, Kind: "subject", Name: s.name, at: s.at}
	if changesLevel {
		c.Details = append(c.Details, fmt.Sprintf("compatibility: %s -> %s", settings.Level, s.level))
		settings.Level = s.level
	}
	if len(numbers) == 0 {
		c.Action = Create
	} else if !isRegistered {
		c.Details = append(c.Details, fmt.Sprintf("schema: a new version after %d", slices.Max(numbers)))
	}
	sp.addChange(c, func(ctx context.Context, validateOnly bool) error {
		switch {
		case validateOnly && isRegistered:
			return nil
		// The registry would judge by its current level, and cannot resolve a reference to a schema
		// that it lacks.
		case validateOnly && (changesLevel || hasPendingReference(schema)):
			return sp.checkLocally(ctx, s.name, schema, settings, numbers)
		case validateOnly:
			return sp.checkInRegistry(ctx, s.name, schema)
		case changesLevel: // first, because it applies to the new schema
			err := sp.registry.ChangeSettings(ctx, s.name, schemas.Settings{Level: s.level}, false /* force */)
			if err != nil || isRegistered {
				return err
			}
		}
		return sp.register(ctx, s)
	})
	return nil
}

// checkIsLatest reports a schema that is an older version of its subject. No change can make it the latest
// again. That fails a plan that is to be applied, but is only a note in a comparison or at startup.
func (sp *subjectPlanner) checkIsLatest(s subject, state subjectState) {
	if state.registered == 0 || state.registered >= slices.Max(state.numbers) {
		return
	}
	sp.reportUnsatisfiable(s.at, &admin.Error{
		Message: fmt.Sprintf("the schema is version %d of subject %s, whose latest version is %d",
			state.registered, s.name, slices.Max(state.numbers)),
		Hint: "update the file; to go back instead, delete the later versions with: " +
			deleteVersionsCommand(s.name, state.numbers, state.registered),
	})
}

// deleteVersionsCommand returns a shell command that deletes the versions after lastKept.
func deleteVersionsCommand(subject string, numbers []int32, lastKept int32) string {
	var commands []string
	for _, number := range numbers {
		if number > lastKept {
			commands = append(commands, fmt.Sprintf("moldau schema delete %s %d", humanize.ShellWord(subject), number))
		}
	}
	return strings.Join(commands, " && ")
}

func (sp *subjectPlanner) register(ctx context.Context, s subject) error {
	schema, err := sp.resolveReferences(ctx, s.schema) // their schemas are registered by now
	if err != nil {
		return err
	}
	v, err := sp.registry.Register(ctx, s.name, schema, false /* normalize */)
	sp.versions[s.name] = v.Number
	return err
}

func (sp *subjectPlanner) checkInRegistry(ctx context.Context, name string, schema schemas.Schema) error {
	verdict, err := sp.registry.Check(ctx, name, schema, false /* normalize */)
	if err != nil || verdict.IsCompatible {
		return err
	}
	return errors.New("the registry would reject the schema: " + strings.Join(verdict.Messages, "; "))
}

// checkLocally checks a schema as the registry will, once it has the planned level and references.
func (sp *subjectPlanner) checkLocally(
	ctx context.Context, name string, schema schemas.Schema, settings schemas.Settings, numbers []int32,
) error {
	resolve := func(r schemaformat.Reference) (schemaformat.Source, error) { return sp.sourceOf(ctx, r) }
	next, err := parseNextVersion(name, asSource(schema), settings, numbers, resolve)
	if err != nil {
		return err
	}
	level, isTransitive := strings.CutSuffix(settings.Level, "_TRANSITIVE")
	directions := map[string][]schemaformat.Direction{
		"BACKWARD": {schemaformat.Backward},
		"FORWARD":  {schemaformat.Forward},
		"FULL":     {schemaformat.Backward, schemaformat.Forward},
	}[level]
	if !isTransitive && len(numbers) > 0 {
		numbers = []int32{slices.Max(numbers)}
	}
	parse := func(number int32) (*schemaformat.Schema, error) {
		source, err := resolve(schemaformat.Reference{Subject: name, Version: number})
		if err != nil {
			return nil, err
		}
		// ParseStored tolerates the mistakes of a schema that a registry has already accepted.
		return schemaformat.ParseStored(source, resolve)
	}
	parseLatest := func() (*schemaformat.Schema, error) { return parse(slices.Max(numbers)) }
	policy := schemaformat.Policy(settings.Policy) // strict or lenient; it matters only for JSON Schema
	for _, direction := range directions {
		for _, number := range numbers {
			previous, err := parse(number)
			if err != nil {
				return err
			}
			problems, err := schemaformat.CheckEarlier(previous, next, parseLatest, direction, policy)
			if err != nil {
				return err
			}
			if len(problems) > 0 {
				return fmt.Errorf("the registry would reject the schema: %s (version %d)", problems[0], number)
			}
		}
	}
	return nil
}

// parseNextVersion parses a new version of a subject, and accepts the defects that the registry will.
func parseNextVersion(
	name string, source schemaformat.Source, settings schemas.Settings, numbers []int32, resolve schemaformat.Resolver,
) (_ *schemaformat.Schema, err error) {
	var latest schemaformat.Source
	if len(numbers) > 0 {
		if latest, err = resolve(schemaformat.Reference{Subject: name, Version: slices.Max(numbers)}); err != nil {
			return nil, err
		}
	}
	err = schemaformat.Validate(source, latest, resolve)
	acceptsDefects := settings.ValidateNewSchemas != nil && !*settings.ValidateNewSchemas
	isAccepted := err == nil || (acceptsDefects && schemaformat.IsDefect(err))
	if !isAccepted {
		return nil, fmt.Errorf("the schema is invalid: %w", err)
	}
	return schemaformat.ParseStored(source, resolve)
}

// sourceOf returns a registered schema, or for schemas.Latest the declared one.
func (sp *subjectPlanner) sourceOf(ctx context.Context, r schemaformat.Reference) (schemaformat.Source, error) {
	if r.Version == schemas.Latest {
		schema, err := sp.resolveReferences(ctx, sp.declared[r.Subject].schema)
		return asSource(schema), err
	}
	v, err := sp.registry.Version(ctx, r.Subject, r.Version)
	return asSource(v.Schema), err
}

func asSource(s schemas.Schema) schemaformat.Source {
	return schemaformat.Source{Type: s.Language(), Text: s.Text, References: s.References}
}
