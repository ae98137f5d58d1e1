package registry

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/schemaformat"
)

// transitiveSuffix marks the levels that compare a new schema with all versions, and not only the latest.
const transitiveSuffix = "_TRANSITIVE"

// directionsOf returns the checks that a compatibility level requires, or false if it is unknown.
func directionsOf(level string) ([]schemaformat.Direction, bool) {
	switch strings.TrimSuffix(level, transitiveSuffix) {
	case "BACKWARD":
		return []schemaformat.Direction{schemaformat.Backward}, true
	case "FORWARD":
		return []schemaformat.Direction{schemaformat.Forward}, true
	case "FULL":
		return []schemaformat.Direction{schemaformat.Backward, schemaformat.Forward}, true
	}
	return nil, level == "NONE"
}

// checkPredecessors checks a parsed candidate, the schema of a request, against the versions that the
// subject's compatibility level names, latest first.
func (c *call) checkPredecessors(cand *candidate) (problems []string, err error) {
	versions, err := c.inGroupOf(cand, registry.Versions(c.state, cand.subject, false /* withDeleted */))
	if err != nil {
		return nil, err
	}
	slices.Reverse(versions)
	if !strings.HasSuffix(cand.config.Level, transitiveSuffix) {
		versions = versions[:min(len(versions), 1)]
	}
	return c.check(cand, versions)
}

// inGroupOf returns the versions that are in the candidate's compatibility group. The config may name
// a metadata property, and a group is the versions with the same value for it.
func (c *call) inGroupOf(
	cand *candidate, versions []*staterecord.RegistryVersion,
) ([]*staterecord.RegistryVersion, error) {
	if cand.config.Group == nil {
		return versions, nil
	}
	group := propertiesOf(&cand.content)[*cand.config.Group]
	// Only a few expensive requests run at once. Filtering a large subject waits for the others,
	// and only that wait can fail.
	return c.filterVersions(versions, func(v *staterecord.RegistryVersion) bool {
		return propertiesOf(&c.state.SchemaOf(v).SchemaContent)[*cand.config.Group] == group
	})
}

// check validates a parsed candidate, and returns what it breaks in the first of versions with
// which it is incompatible. Clients take turns at the CPU. Each comparison takes a turn of its own,
// so that a long history does not delay the others. inTurn waits for one, and runs its function in
// it.
func (c *call) check(cand *candidate, versions []*staterecord.RegistryVersion) (problems []string, err error) {
	if err := c.inTurn(func() error { return c.validate(cand) }); err != nil {
		return nil, err
	}
	directions, _ := directionsOf(cand.config.Level) // putConfig has checked it
	if len(directions) == 0 {
		return nil, nil
	}
	for _, v := range versions {
		err := c.inTurn(func() (err error) {
			problems, err = c.compare(cand, v, versions[0], directions)
			return err
		})
		if err != nil || len(problems) > 0 {
			return problems, err
		}
	}
	return nil, nil
}

// compare parses the candidate anew, so that a request that waits for its next turn holds only text.
// latest is the first version that the candidate is compared with.
func (c *call) compare(
	cand *candidate, v, latest *staterecord.RegistryVersion, directions []schemaformat.Direction,
) (problems []string, err error) {
	previous, err := c.parseVersion(v)
	if err != nil {
		return nil, err
	}
	next, err := schemaformat.ParseStored(cand.source, c.resolve)
	if err != nil {
		return nil, invalidSchema(err)
	}
	parseLatest := func() (*schemaformat.Schema, error) { return c.parseVersion(latest) }
	policy := schemaformat.Policy(cand.config.Policy)
	for _, direction := range directions {
		found, err := schemaformat.CheckEarlier(previous, next, parseLatest, direction, policy)
		if err != nil {
			return nil, invalidSchema(err)
		}
		for _, problem := range found {
			problems = append(problems, fmt.Sprintf("%s (version %d)", problem, v.Version))
		}
	}
	return slices.Compact(problems), nil
}

type verdictJSON struct {
	IsCompatible bool     `json:"is_compatible"`
	Messages     []string `json:"messages,omitzero"`
}

// testCompatibility checks a schema against the version in the path, or else as a registration would.
func (c *call) testCompatibility() (any, error) {
	subject, err := c.openSubject(access.Describe)
	if err != nil {
		return nil, err
	}
	req, err := c.decodeSchemaRequest()
	if err != nil {
		return nil, err
	}
	problems, err := c.findProblems(subject, req)
	if !c.flag("verbose") {
		return verdictJSON{IsCompatible: len(problems) == 0}, err
	}
	// Only a verbose verdict has messages, and so can say that the schema is invalid. Without them
	// that must be an error.
	var rejection *registry.Error
	if errors.As(err, &rejection) && rejection.Code == registry.InvalidSchema {
		return verdictJSON{Messages: []string{rejection.Message}}, nil
	}
	// The messages are not nil, so that the JSON has an empty list.
	return verdictJSON{IsCompatible: len(problems) == 0, Messages: append([]string{}, problems...)}, err
}

func (c *call) findProblems(subject string, req *schemaRequest) ([]string, error) {
	if len(c.args) == 1 { // the path names no version
		cand, known, err := c.findLive(subject, req)
		if err != nil {
			return nil, err
		}
		if known != nil { // the subject already has the schema
			return nil, nil
		}
		return c.checkPredecessors(cand)
	}
	number, err := parseVersion(c.args[1])
	if err != nil {
		return nil, err
	}
	var versions []*staterecord.RegistryVersion
	if v, _ := registry.FindVersion(c.state, subject, number, false /* withDeleted */); v != nil {
		versions = append(versions, v)
	} else if number != registry.Latest {
		return nil, registry.NoVersion(number)
	}
	cand, err := c.newCandidate(subject, req)
	if err != nil {
		return nil, err
	}
	if err := c.inTurn(func() error { return c.parse(cand) }); err != nil {
		return nil, err
	}
	versions, err = c.inGroupOf(cand, versions)
	if err != nil {
		return nil, err
	}
	return c.check(cand, versions)
}
