package jsonvalidate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// validation is the check of one document.
type validation struct {
	set    *schemaSet
	budget int         // the steps that remain
	scope  []*resource // of the schemas that are being checked, from the root on
	err    error       // why there is no answer; every check fails from then on
	// backtracked is the time spent on the patterns that need backtracking.
	backtracked time.Duration
}

// depthMax limits the nesting of the schemas that are being checked, and so the stack.
const depthMax = 2000

var errTooComplex = errors.New("its schema takes too many steps, or refers to itself without an end")

// violation is a rule that a document breaks.
type violation struct {
	reversedPath []string
	message      string
}

func violated(format string, args ...any) *violation {
	return &violation{message: fmt.Sprintf(format, args...)}
}

func (v *violation) Error() string {
	const stepsShownMax = 20
	var path strings.Builder
	if len(v.reversedPath) > stepsShownMax {
		path.WriteString("...") // for the outermost steps
	}
	for _, step := range slices.Backward(v.reversedPath[:min(len(v.reversedPath), stepsShownMax)]) {
		fmt.Fprintf(&path, "/%.40s", step)
	}
	return fmt.Sprintf("%s %s", cmp.Or(path.String(), "the document"), v.message)
}

// evaluated holds the names of the properties, or the indexes of the items, that a schema has checked. It
// is nil if no schema asks for them.
type evaluated map[string]bool

// abort ends the validation without a verdict. The first cause counts.
func (v *validation) abort(cause error) { v.err = cmp.Or(v.err, cause) }

// spend takes steps from the budget, and reports whether the validation may go on. The factors and
// divisors at its calls are rough weights of the work.
func (v *validation) spend(steps int) bool {
	v.budget -= steps
	if v.budget < 0 {
		v.abort(errTooComplex)
	}
	return v.err == nil
}

// check validates value against the schema n. It returns the members that n has evaluated, which
// unevaluatedProperties and unevaluatedItems need. After an abort, the violation is an empty one.
func (v *validation) check(n *node, value any) (evaluated, *violation) {
	if len(v.scope) > depthMax || !v.spend(1+len(n.keys)) {
		v.abort(errTooComplex)
		return nil, &violation{}
	}
	if n.value == false { // the schema false allows nothing
		return nil, violated("is not allowed")
	}
	v.scope = append(v.scope, n.resource)
	defer func() { v.scope = v.scope[:len(v.scope)-1] }()
	var seen evaluated
	if v.set.hasUnevaluated {
		seen = evaluated{}
	}
	if n.resource.isLegacy && n.get("$ref").text() != "" { // up to draft 7, a $ref hides the other keywords
		return seen, v.checkReference(n, "$ref", value, seen)
	}
	for _, keyword := range n.keys {
		if broken := v.checkKeyword(n, keyword, value, seen); broken != nil {
			return nil, broken
		}
	}
	switch value := value.(type) {
	case map[string]any:
		return seen, v.checkProperties(n, value, seen)
	case []any:
		return seen, v.checkItems(n, value, seen)
	}
	return seen, nil
}

// apply checks value against a further schema, which may be nil. If it passes, what that has evaluated
// is added to seen.
func (v *validation) apply(n *node, value any, seen evaluated) *violation {
	if n == nil {
		return nil
	}
	more, broken := v.check(n, value)
	if broken == nil && v.spend(len(more)) {
		maps.Copy(seen, more)
	}
	return broken
}

// checkPart checks a property or an item, unless n is nil.
func (v *validation) checkPart(n *node, name string, value any, seen evaluated) *violation {
	if n == nil {
		return nil
	}
	_, broken := v.check(n, value)
	if broken != nil {
		broken.reversedPath = append(broken.reversedPath, name)
		return broken
	}
	if seen != nil {
		seen[name] = true
	}
	return nil
}

func (v *validation) checkKeyword(n *node, keyword string, value any, seen evaluated) *violation {
	argument := n.members[keyword]
	switch keyword {
	case "$ref", "$dynamicRef", "$recursiveRef":
		return v.checkReference(n, keyword, value, seen)
	case "allOf", "anyOf", "oneOf":
		return v.checkBranches(keyword, argument.items, value, seen)
	case "not":
		if _, broken := v.check(argument, value); broken == nil {
			return violated("matches a schema that it must not match")
		}
		return nil
	case "if":
		if v.apply(argument, value, seen) == nil {
			return v.apply(n.get("then"), value, seen)
		}
		return v.apply(n.get("else"), value, seen)
	case "dependencies", "dependentRequired", "dependentSchemas":
		return v.checkDependencies(argument, value, seen)
	}
	return v.checkAssertion(n, keyword, argument, value)
}

func (v *validation) checkReference(n *node, keyword string, value any, seen evaluated) *violation {
	reference := n.get(keyword).text()
	v.spend(len(reference) / 4)
	target := v.set.resolve(n.resource, reference)
	if target == nil {
		v.abort(fmt.Errorf("its schema has no target for the reference %.80q", reference))
		return &violation{}
	}
	if keyword != "$ref" && v.spend(len(v.scope)) {
		target = v.dynamicTarget(target, reference)
	}
	return v.apply(target, value, seen)
}

// dynamicTarget returns the outermost schema that has the same dynamic anchor as target.
func (v *validation) dynamicTarget(target *node, reference string) *node {
	_, name, _ := strings.Cut(reference, "#")
	isAnchor := func(n *node) bool {
		if name == "" {
			return n.get("$recursiveAnchor").isTrue()
		}
		return n.get("$dynamicAnchor").text() == name
	}
	if !isAnchor(target) {
		return target
	}
	for _, r := range v.scope {
		if candidate := cmp.Or(r.anchors[name], r.root); isAnchor(candidate) {
			return candidate
		}
	}
	return target
}

func (v *validation) checkBranches(keyword string, branches []*node, value any, seen evaluated) *violation {
	matches := 0
	deepest := &violation{message: "matches no branch of " + keyword}
	for _, branch := range branches {
		switch broken := v.apply(branch, value, seen); {
		case broken == nil:
			matches++
		case keyword == "allOf" || v.err != nil:
			return broken
		case len(broken.reversedPath) > len(deepest.reversedPath):
			deepest = broken // probably the branch that was meant
		}
	}
	switch {
	case matches == 0 && len(branches) > 0:
		return deepest
	case matches > 1 && keyword == "oneOf":
		return violated("matches %d branches of oneOf", matches)
	}
	return nil
}

func (v *validation) checkDependencies(dependencies *node, value any, seen evaluated) *violation {
	object, _ := value.(map[string]any)
	v.spend(len(dependencies.keys))
	for _, name := range dependencies.keys {
		if _, isPresent := object[name]; !isPresent {
			continue
		}
		dependency := dependencies.members[name]
		// A dependency is a list of required names or a schema. Each check ignores the other form.
		if broken := cmp.Or(v.checkRequired(dependency, object), v.apply(dependency, value, seen)); broken != nil {
			return broken
		}
	}
	return nil
}

func (v *validation) checkRequired(names *node, object map[string]any) *violation {
	v.spend(len(names.items))
	for _, name := range names.items {
		if _, isPresent := object[name.text()]; !isPresent {
			return violated("lacks the required property %.40q", name.text())
		}
	}
	return nil
}

// checkProperties returns the violation of the first name in alphabetical order, without sorting the names.
func (v *validation) checkProperties(n *node, object map[string]any, seen evaluated) (first *violation) {
	v.spend(4 * len(object))
	schemas := propertySchemas{
		names:      n.get("propertyNames"),
		declared:   n.get("properties"),
		byPattern:  n.get("patternProperties"),
		additional: n.get("additionalProperties"),
		parent:     n,
	}
	var firstName string
	for name, value := range object {
		if first != nil && name > firstName {
			continue
		}
		if broken := v.checkProperty(&schemas, name, value, seen); broken != nil {
			first, firstName = broken, name
		}
		if v.err != nil {
			return &violation{}
		}
	}
	return first
}

// propertySchemas has the keywords of parent that apply to the properties of an object. Each may be nil.
type propertySchemas struct{ names, declared, byPattern, additional, parent *node }

func (v *validation) checkProperty(schemas *propertySchemas, name string, value any, seen evaluated) *violation {
	v.spend(len(name) / 32)
	if schemas.names != nil {
		if broken := v.checkPart(schemas.names, name, name, nil /* seen */); broken != nil {
			return broken
		}
	}
	declared := schemas.declared.get(name)
	if broken := v.checkPart(declared, name, value, seen); broken != nil {
		return broken
	}
	isDescribed := declared != nil
	if schemas.byPattern != nil {
		for _, pattern := range schemas.byPattern.keys {
			if !v.matches(pattern, name) {
				continue
			}
			isDescribed = true
			if broken := v.checkPart(schemas.byPattern.members[pattern], name, value, seen); broken != nil {
				return broken
			}
		}
	}
	if isDescribed {
		return nil
	}
	other := cmp.Or(schemas.additional, schemas.parent.unevaluated("unevaluatedProperties", seen[name]))
	return v.checkPart(other, name, value, seen)
}

// unevaluated returns the schema under unevaluatedProperties or unevaluatedItems, or nil if that
// does not apply: another keyword has checked the member, or the draft is older than 2019-09.
func (n *node) unevaluated(keyword string, isSeen bool) *node {
	if isSeen || n.resource.isLegacy {
		return nil
	}
	return n.get(keyword)
}

func (v *validation) checkItems(n *node, items []any, seen evaluated) *violation {
	prefix, rest := n.get("prefixItems"), n.get("items")
	if rest != nil {
		// Before draft 2020-12, an array under "items" describes the prefix.
		if _, isList := rest.value.([]any); isList {
			prefix, rest = rest, n.get("additionalItems")
		}
	}
	if broken := v.checkContains(n, items, seen); broken != nil {
		return broken
	}
	v.spend(len(items))
	for i, item := range items {
		name := strconv.Itoa(i)
		schema := cmp.Or(rest, n.unevaluated("unevaluatedItems", seen[name]))
		if prefix != nil && i < len(prefix.items) {
			schema = prefix.items[i]
		}
		if broken := v.checkPart(schema, name, item, seen); broken != nil {
			return broken
		}
	}
	return nil
}

func (v *validation) checkContains(n *node, items []any, seen evaluated) *violation {
	if n.get("contains") == nil {
		return nil
	}
	matches := 0
	for i, item := range items {
		if v.checkPart(n.get("contains"), strconv.Itoa(i), item, seen) == nil {
			matches++
		}
	}
	if matches == 0 && n.get("minContains") == nil {
		return violated("has no item that matches contains")
	}
	return cmp.Or(v.checkCount(n, "minContains", matches), v.checkCount(n, "maxContains", matches))
}
