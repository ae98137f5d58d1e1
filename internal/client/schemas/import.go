package schemas

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/schemaformat"
)

// ImportOptions control an import.
type ImportOptions struct {
	DryRun bool
	// DropRules imports versions and configs without their ruleSet. Otherwise they fail.
	DropRules bool
	// Progress gets the count of subjects that were read, and then of versions that were written.
	// It must not be nil.
	Progress func(step string, done, total int)
}

// ImportResult says what an import did, or what a dry run would do.
type ImportResult struct {
	Imported int `json:"imported"` // versions
	Present  int `json:"present"`  // versions that the target already had
	// Settings lists the scopes whose config or mode was set. "" is the whole registry.
	Settings []string `json:"settings"`
	Warnings []string `json:"warnings"`
	// Failures has the versions and settings that the target does not accept.
	Failures []string `json:"failures"`
}

const (
	importMode   = "IMPORT"
	readOnlyMode = "READONLY"
)

// Import copies a snapshot of another registry into this one, with its IDs and version numbers. It
// changes nothing if one of those has another meaning there. It skips what is present, so it can be
// repeated.
//
// The registry is in IMPORT mode meanwhile, because a new schema could take an ID that is still to
// come. The error is nil if only single versions or settings have failed.
func (c *Client) Import(ctx context.Context, source *Snapshot, opt ImportOptions) (ImportResult, error) {
	target, err := c.ReadSnapshot(ctx, func(done, total int) { opt.Progress("comparing subjects", done, total) })
	if err != nil {
		return ImportResult{}, err
	}
	deletedGUIDs, err := c.readTombstones(ctx)
	if err != nil {
		return ImportResult{}, fmt.Errorf("list the permanently deleted IDs: %w", err)
	}
	if err := checkConflicts(source, target, deletedGUIDs); err != nil {
		return ImportResult{}, err
	}
	im := &importer{client: c, opt: opt, source: source, target: target}
	im.result = ImportResult{
		Settings: []string{},
		Warnings: append([]string{}, source.warnings...),
		Failures: []string{},
	}
	err = im.inImportMode(ctx, func() error {
		if err := im.copyVersions(ctx); err != nil {
			return err
		}
		return im.reserveIDs(ctx)
	})
	if err == nil {
		err = im.copySettings(ctx)
	}
	return im.result, err
}

// contextID identifies a schema. A context is a namespace of the registry, with its own schema IDs.
type contextID struct {
	context string
	id      int32
}

func (v Version) contextID() contextID { return contextID{contextOf(v.Subject), v.ID} }

// readTombstones returns the GUIDs that the permanently deleted IDs had.
func (c *Client) readTombstones(ctx context.Context) (map[contextID]string, error) {
	type tombstone struct {
		Context string `json:"context"`
		ID      int32  `json:"id"`
		GUID    string `json:"guid"`
	}
	// The path ends in "?" because getAll appends its paging parameters with "&".
	tombstones, err := getAll[tombstone](ctx, c, "/schemas/tombstones?")
	if err != nil {
		return nil, err
	}
	guids := make(map[contextID]string)
	for _, t := range tombstones {
		// contextOf turns a context such as ".staging" into the prefix ":.staging:" of its
		// subjects, and the default one into "".
		guids[contextID{contextOf(":" + t.Context + ":"), t.ID}] = t.GUID
	}
	return guids, nil
}

// hasGUID reports whether the registry would give v that GUID, which is a hash of the schema, its
// references and its metadata. Older sources report none, so it is computed for them.
func (v Version) hasGUID(guid string) bool {
	own := v.GUID
	if own == "" {
		var m struct {
			Tags       map[string][]string
			Properties map[string]string
			Sensitive  []string
		}
		_ = json.Unmarshal(v.Metadata, &m) // it may be missing, and the registry rejects a malformed one
		words := schemaformat.MetadataWords(m.Tags, m.Properties, m.Sensitive)
		own = fmt.Sprintf("%x", schemaformat.GUID(v.Text, v.References, words...))
	}
	return strings.EqualFold(strings.ReplaceAll(own, "-", ""), strings.ReplaceAll(guid, "-", ""))
}

// checkConflicts returns an error if a version number or an ID of source means something else in
// target.
func checkConflicts(source, target *Snapshot, deletedGUIDs map[contextID]string) error {
	byID := make(map[contextID]Version)
	for _, v := range target.sorted() {
		byID[v.contextID()] = v
	}
	var conflicts []string
	for _, v := range source.sorted() {
		if own, exists := target.versions[v.key()]; exists && own.ID != v.ID {
			conflicts = append(conflicts, fmt.Sprintf("version %d of subject %q has the ID %d here, but %d in "+
				"the source",
				v.Number, v.Subject, own.ID, v.ID))
		} else if own, exists := byID[v.contextID()]; exists && !isSameSchema(source, v, target, own) {
			conflicts = append(conflicts, fmt.Sprintf("ID %d is a schema of subject %q here, but another one of "+
				"subject %q in the source", v.ID, own.Subject, v.Subject))
		} else if guid, exists := deletedGUIDs[v.contextID()]; exists && !v.hasGUID(guid) {
			conflicts = append(conflicts, fmt.Sprintf("ID %d was deleted permanently here, but is another schema of "+
				"subject %q in the source", v.ID, v.Subject))
		}
	}
	if len(conflicts) == 0 {
		return nil
	}
	const shownMax = 10
	return &admin.Error{
		Message: fmt.Sprintf("nothing was imported, because the registries conflict in %d of the versions:\n  %s",
			len(conflicts), strings.Join(conflicts[:min(len(conflicts), shownMax)], "\n  ")),
		Hint: "import into a context with its own IDs: --to-context NAME",
	}
}

// isSameSchema reports whether a in source and b in target differ at most in their layout.
// References are compared by the versions that they resolve to.
func isSameSchema(source *Snapshot, a Version, target *Snapshot, b Version) bool {
	isSameReference := func(x, y schemaformat.Reference) bool {
		return x.Name == y.Name && targetOf(a.Subject, x) == targetOf(b.Subject, y)
	}
	if a.Language() != b.Language() || !slices.EqualFunc(a.References, b.References, isSameReference) {
		return false
	}
	if a.Text == b.Text {
		return true
	}
	parsedA, errA := source.parse(a)
	parsedB, errB := target.parse(b)
	return errA == nil && errB == nil && parsedA.Text() == parsedB.Text()
}

// importer is the state of one call of Import. It adds each version that it copies to target.
type importer struct {
	client         *Client
	opt            ImportOptions
	source, target *Snapshot
	result         ImportResult
}

// write sends a request that changes the registry, unless this is a dry run.
func (im *importer) write(ctx context.Context, method, path string, body any) error {
	if im.opt.DryRun {
		return nil
	}
	return im.client.change(ctx, method, path, body, new(json.RawMessage))
}

func (im *importer) warnf(format string, args ...any) {
	im.result.Warnings = append(im.result.Warnings, fmt.Sprintf(format, args...))
}

// record counts err as a failure of one item if it is about that item, and otherwise returns it.
func (im *importer) record(item string, err error) error {
	if err == nil {
		return nil
	}
	status := statusOf(err)
	isRejected := status == http.StatusUnprocessableEntity || status == http.StatusRequestEntityTooLarge
	if !isRejected && !errors.Is(err, errHasRules) {
		return fmt.Errorf("%s: %w", item, err)
	}
	im.result.Failures = append(im.result.Failures, fmt.Sprintf("%s: %v", item, err))
	return nil
}

// inImportMode restores the mode only if run succeeds. Until then, the source has IDs that the
// registry would give to other schemas.
func (im *importer) inImportMode(ctx context.Context, run func() error) error {
	const resume = "moldau schema config --mode READWRITE"
	previous := im.target.modes[""] // of the whole registry
	if err := im.write(ctx, http.MethodPut, "/mode?force=true", modeBody{importMode}); err != nil {
		return fmt.Errorf("switch the registry to IMPORT mode: %w", err)
	}
	err := run()
	if err == nil && previous == importMode {
		im.warnf("the registry was in IMPORT mode and still is; to let it accept new schemas, run: %s", resume)
		return nil
	}
	if err == nil {
		err = im.write(ctx, http.MethodPut, "/mode", modeBody{previous})
	}
	if err != nil {
		hint := "the registry stays in IMPORT mode and accepts no new schemas; repeat the import, " +
			"and then run: " + resume
		return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
	}
	return nil
}

func (im *importer) copyVersions(ctx context.Context) error {
	versions := im.source.inDependencyOrder()
	for i, v := range versions {
		im.opt.Progress("importing versions", i, len(versions))
		// A deletion is copied, but one in the target is never undone.
		own, exists := im.target.versions[v.key()]
		needsDeletion := v.Deleted && !own.Deleted
		if exists && !needsDeletion {
			im.result.Present++
			continue
		}
		item := fmt.Sprintf("version %d of subject %q", v.Number, v.Subject)
		if err := im.record(item, im.copyVersion(ctx, v, item)); err != nil {
			return err
		}
	}
	return nil
}

var errHasRules = errors.New("it has a ruleSet, which this registry does not support; --drop-rules imports it without")

func (im *importer) copyVersion(ctx context.Context, v Version, item string) error {
	if err := im.dropRules(v.RuleSet, item); err != nil {
		return err
	}
	v.RuleSet = nil
	// A schema that this parser rejects is stored unparsed, because the source's clients may still
	// use it.
	_, parseErr := im.source.parse(v)
	path := fmt.Sprintf("%s?unparsed=%t", versionsPath(v.Subject), parseErr != nil)
	if err := im.write(ctx, http.MethodPost, path, v); err != nil {
		return err
	}
	if parseErr != nil {
		im.warnf("%s cannot be compared with new versions: %v", item, parseErr)
	}
	im.result.Imported++
	im.target.add(v)
	return nil
}

// dropRules returns an error if a ruleSet has rules that may not be dropped.
func (im *importer) dropRules(ruleSet json.RawMessage, item string) error {
	if !hasRules(ruleSet) {
		return nil
	}
	if !im.opt.DropRules {
		return errHasRules
	}
	im.warnf("%s loses its ruleSet", item)
	return nil
}

// hasRules reports whether a ruleSet has a rule. One that cannot be parsed may have any.
func hasRules(ruleSet json.RawMessage) bool {
	if len(ruleSet) == 0 {
		return false
	}
	var lists map[string][]json.RawMessage
	if err := json.Unmarshal(ruleSet, &lists); err != nil {
		return true
	}
	for _, rules := range lists {
		if len(rules) > 0 {
			return true
		}
	}
	return false
}

// reserveIDs makes the registry continue above the highest ID that the source has used. Records may
// still carry an ID whose schema was deleted permanently, and must not be read with another schema.
func (im *importer) reserveIDs(ctx context.Context) error {
	for _, context := range slices.Sorted(maps.Keys(im.source.highestIDs)) {
		id := im.source.highestIDs[context]
		if id <= im.target.highestIDs[context] {
			continue
		}
		// A path cannot hold the empty prefix of the default context, whose other form is ":.:".
		path := "/contexts" + pathSegment(cmp.Or(context, ":.:")) + "/schemas/max-id"
		err := im.write(ctx, http.MethodPut, path, map[string]int32{"maxId": id})
		// A rejection is a single failure. It means that the context is read-only or the registry
		// is full, and so takes no new schemas either.
		if err := im.record(fmt.Sprintf("reserve the IDs up to %d", id), err); err != nil {
			return err
		}
	}
	return nil
}

func describeScope(scope string) string {
	if scope == "" {
		return "the registry"
	}
	return fmt.Sprintf("%q", scope)
}

// copySettings copies the configs, and the mode of read-only subjects. The mode of the whole source is
// left out, because it is made read-only for the move.
func (im *importer) copySettings(ctx context.Context) error {
	for _, scope := range slices.Sorted(maps.Keys(im.source.configs)) {
		item := "the config of " + describeScope(scope)
		if err := im.record(item, im.copyConfig(ctx, scope, item)); err != nil {
			return err
		}
	}
	for _, scope := range slices.Sorted(maps.Keys(im.source.modes)) {
		// A scope is a subject, or only the prefix of a context, or "" for the registry.
		isSubject := scope != contextOf(scope)
		if !isSubject || im.source.modes[scope] != readOnlyMode || im.target.modes[scope] != "" {
			continue
		}
		if err := im.write(ctx, http.MethodPut, "/mode"+pathSegment(scope), modeBody{readOnlyMode}); err != nil {
			return fmt.Errorf("set the mode of %q: %w", scope, err)
		}
		im.result.Settings = append(im.result.Settings, scope)
	}
	slices.Sort(im.result.Settings)
	im.result.Settings = slices.Compact(im.result.Settings)
	return nil
}

func (im *importer) copyConfig(ctx context.Context, scope, item string) error {
	wanted := im.source.configs[scope]
	for _, field := range []string{"defaultRuleSet", "overrideRuleSet"} {
		if err := im.dropRules(wanted[field], item); err != nil {
			return err
		}
	}
	if string(wanted["validateFields"]) == "true" {
		im.warnf("%s loses validateFields, which this registry does not support", item)
	}
	changes := make(config)
	for _, field := range []string{
		"compatibilityLevel", "compatibilityPolicy", "compatibilityGroup", "normalize", "alias",
		"defaultMetadata", "overrideMetadata", "validateNewSchemas",
	} {
		value := decode(wanted[field])
		if value != nil && !reflect.DeepEqual(value, decode(im.target.configs[scope][field])) {
			changes[strings.TrimSuffix(field, "Level")] = wanted[field] // PUT calls the level "compatibility"
		}
	}
	if len(changes) == 0 {
		return nil
	}
	if err := im.write(ctx, http.MethodPut, "/config"+pathSegment(scope), changes); err != nil {
		return err
	}
	im.result.Settings = append(im.result.Settings, scope)
	return nil
}

// decode returns nil for a field that is missing or null.
func decode(field json.RawMessage) (value any) {
	if json.Unmarshal(field, &value) != nil {
		return nil
	}
	return value
}
