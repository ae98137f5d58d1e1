package registry

import (
	"encoding/hex"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/schemaformat"
)

// versionJSON is a version of a subject with its schema.
type versionJSON struct {
	Subject    string                        `json:"subject"`
	Version    int32                         `json:"version"`
	ID         int32                         `json:"id"`
	GUID       string                        `json:"guid"`
	SchemaType string                        `json:"schemaType"`
	References []staterecord.SchemaReference `json:"references,omitempty"`
	Metadata   json.RawMessage               `json:"metadata,omitempty"`
	Schema     string                        `json:"schema"`
	Timestamp  int64                         `json:"ts"`
	Deleted    bool                          `json:"deleted"`
	// MaxID is the highest ID that the context may ever have given out. Only fetchMaxId=true sets it.
	MaxID int64 `json:"maxId,omitempty"`
}

func (c *call) describe(v *staterecord.RegistryVersion) versionJSON {
	s := c.state.SchemaOf(v)
	return versionJSON{
		Subject:    v.Subject,
		Version:    v.Version,
		ID:         v.ID,
		GUID:       registry.FormatGUID(s.GUID),
		SchemaType: s.Format,
		References: s.References,
		Metadata:   json.RawMessage(s.Metadata),
		Schema:     s.Text,
		Timestamp:  v.TimestampMs,
		Deleted:    v.Deleted,
	}
}

// describeInFormat is like describe, but applies the parameter "format".
func (c *call) describeInFormat(v *staterecord.RegistryVersion) (versionJSON, error) {
	out := c.describe(v)
	format := strings.ToLower(c.query.Get("format"))
	isSerialized := format == "serialized" && out.SchemaType == string(schemaformat.Protobuf)
	isResolved := format == "resolved" && out.SchemaType == string(schemaformat.Avro)
	if !isSerialized && !isResolved {
		return out, nil
	}
	err := c.inTurn(func() error { // parsing is expensive, so the clients take turns
		parsed, err := c.parseVersion(v)
		if err != nil {
			return err
		}
		out.Schema, err = parsed.Format(format)
		if err != nil {
			return invalidSchema(err)
		}
		return c.holdText(out.Schema) // counts against the memory for requests
	})
	return out, err
}

// hintTimeout limits the wait for current metadata when this broker knows a schema ID, but not in
// the subject that the request names. After it, the schema that the broker knows is returned.
const hintTimeout = 2 * time.Second

// findByID returns the schema that the path and the parameter "subject" name. Each context is a
// namespace with its own IDs. The parameter is a hint where to look, and names a scope: a subject or
// a whole context. c.state may be outdated until c.refresh has asked the controller.
func (c *call) findByID() (*staterecord.RegistrySchema, error) {
	id, err := strconv.ParseInt(c.args[0], 10, 32)
	if err != nil {
		return nil, registry.Errorf(registry.SchemaNotFound, "Schema %.40q not found: an ID is a number", c.args[0])
	}
	hint, err := parseScope(c.context, c.query.Get("subject"))
	if err != nil {
		return nil, err
	}
	if s := c.schemaInScope(hint, int32(id)); s != nil {
		return s, nil
	}
	// IDs repeat across contexts, so an old state could yield the wrong schema, and not only none. Without
	// the controller, a known ID is served only if there is no other context to search.
	context, name := metadata.SplitSubject(hint)
	// A subject without a context may be from a client that does not know contexts, so it is also
	// looked for under the same name in the others.
	searchesOthers := context == metadata.DefaultContext && name != ""
	isAmbiguous := searchesOthers && len(c.state.Contexts()) > 1
	known := c.state.Schema(context, int32(id))
	if known != nil && !isAmbiguous {
		if err := c.refreshWithin(hintTimeout); err != nil {
			return known, nil // clients can still deserialize while the controller is unavailable
		}
	} else if err := c.refresh(); err != nil {
		return nil, err
	}
	scopes := []string{hint}
	if searchesOthers {
		for _, other := range c.state.Contexts()[1:] { // the first is the default context
			scopes = append(scopes, metadata.JoinSubject(other, name))
		}
	}
	for _, scope := range append(scopes, metadata.JoinSubject(context, "")) {
		if s := c.schemaInScope(scope, int32(id)); s != nil {
			return s, nil
		}
	}
	return nil, registry.Errorf(registry.SchemaNotFound, "Schema %d not found", id)
}

// schemaInScope returns the schema with an ID if the subject or the context that scope names has it.
func (c *call) schemaInScope(scope string, id int32) *staterecord.RegistrySchema {
	context, name := metadata.SplitSubject(scope)
	if name == "" {
		return c.state.Schema(context, id)
	}
	for v := range c.state.VersionsWithID(registry.ResolveAlias(c.state, scope), id) {
		return c.state.SchemaOf(v)
	}
	return nil
}

// findVisible returns a version that the client may read and that has one of the schemas that find returns.
// It denies only from the current state, because the client may just have added the schema to its subject.
func (c *call) findVisible(find func() ([]*staterecord.RegistrySchema, error)) (*staterecord.RegistryVersion, error) {
	for {
		schemas, err := find()
		if err != nil {
			return nil, err
		}
		v, denied := c.visibleVersion(schemas)
		if v != nil {
			return v, nil
		}
		if c.isRefreshed {
			_ = c.deny(access.Describe, denied) // audits the denial; its message would reveal the subject
			return nil, registry.Errorf(registry.Forbidden,
				"%s needs the permission DESCRIBE on a topic that has this schema; "+
					"for a dead letter, that is the topic of its queue", c.principal)
		}
		if err := c.refresh(); err != nil {
			return nil, err
		}
	}
}

// visibleVersion returns a version that has one of the schemas and that the client may read, or else a
// subject that it may not read. It prefers the subject that the request names.
func (c *call) visibleVersion(schemas []*staterecord.RegistrySchema) (_ *staterecord.RegistryVersion, denied string) {
	hint := registry.QualifySubject(c.context, c.query.Get("subject"))
	for _, s := range schemas {
		for v := range c.state.VersionsWithID(hint, s.ID) {
			if c.state.SchemaOf(v) == s && c.canSee(v.Subject) {
				return v, ""
			}
		}
		for v := range c.state.Uses(s) {
			if c.canSee(v.Subject) {
				return v, ""
			}
		}
	}
	visibility := c.visibility()
	for _, s := range schemas {
		for v := range c.state.Uses(s) {
			if visibility.IsReferenced(v) {
				return v, ""
			}
			denied = v.Subject
		}
	}
	return nil, denied
}

func (c *call) findVisibleByID() (*staterecord.RegistryVersion, error) {
	return c.findVisible(func() ([]*staterecord.RegistrySchema, error) {
		s, err := c.findByID()
		return []*staterecord.RegistrySchema{s}, err
	})
}

func (c *call) describeByID() (versionJSON, error) {
	v, err := c.findVisibleByID()
	if err != nil {
		return versionJSON{}, err
	}
	return c.describeInFormat(v)
}

func (c *call) getSchema() (any, error) {
	out, err := c.describeByID()
	if err != nil || !c.flag("fetchMaxId") {
		return out, err
	}
	if err := c.refresh(); err != nil {
		return nil, err
	}
	out.MaxID = min(c.opt.Store.Local().NextSchemaID(metadata.ContextOf(out.Subject))-1, math.MaxInt32)
	return out, nil
}

func (c *call) getSchemaText() (any, error) {
	out, err := c.describeByID()
	return rawBody(out.Schema), err
}

// usesOfSchema returns the current versions of the schema in the path that the client may see.
func (c *call) usesOfSchema() ([]*staterecord.RegistryVersion, error) {
	if err := c.refresh(); err != nil {
		return nil, err
	}
	visible, err := c.findVisibleByID()
	if err != nil {
		return nil, err
	}
	s := c.state.SchemaOf(visible)
	withDeleted := c.flag("deleted")
	visibility := c.visibility()
	isHidden := func(v *staterecord.RegistryVersion) bool {
		return (v.Deleted && !withDeleted) || !visibility.CanRead(v)
	}
	return slices.DeleteFunc(slices.Collect(c.state.Uses(s)), isHidden), nil
}

func (c *call) listSubjectsOfSchema() (any, error) {
	versions, err := c.usesOfSchema()
	return paginate(c, subjectsOf(versions)), err
}

// subjectsOf returns the distinct subjects of versions, which are sorted by subject.
func subjectsOf(versions []*staterecord.RegistryVersion) (subjects []string) {
	for _, v := range versions {
		subjects = append(subjects, v.Subject)
	}
	return slices.Compact(subjects)
}

func (c *call) listVersionsOfSchema() (any, error) {
	type subjectVersion struct {
		Subject string `json:"subject"`
		Version int32  `json:"version"`
	}
	versions, err := c.usesOfSchema()
	convert := func(v *staterecord.RegistryVersion) subjectVersion { return subjectVersion{v.Subject, v.Version} }
	return streamList(paginate(c, versions), convert), err
}

func parseGUID(text string) (guid ident.UUID, ok bool) {
	decoded, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
	if err != nil || len(decoded) != len(guid) {
		return guid, false
	}
	return ident.UUID(decoded), true
}

// findByGUID returns the schemas with the GUID in the path. Unless mustBeCurrent is set, any is enough.
func (c *call) findByGUID(mustBeCurrent bool) ([]*staterecord.RegistrySchema, error) {
	notFound := registry.Errorf(registry.SchemaNotFound, "Schema %.40q not found", c.args[0])
	guid, ok := parseGUID(c.args[0])
	if !ok {
		return nil, notFound
	}
	schemas := slices.Collect(c.state.SchemasWithGUID(guid))
	if mustBeCurrent || len(schemas) == 0 {
		if err := c.refresh(); err != nil {
			return nil, err
		}
		schemas = slices.Collect(c.state.SchemasWithGUID(guid))
	}
	if len(schemas) == 0 {
		return nil, notFound
	}
	return schemas, nil
}

func (c *call) getSchemaByGUID() (any, error) {
	v, err := c.findVisible(func() ([]*staterecord.RegistrySchema, error) {
		return c.findByGUID(false /* mustBeCurrent */)
	})
	if err != nil {
		return nil, err
	}
	return c.describeInFormat(v)
}

func (c *call) listIDsOfGUID() (any, error) {
	type contextID struct {
		Context string `json:"context"`
		ID      int32  `json:"id"`
	}
	schemas, err := c.findByGUID(true /* mustBeCurrent */)
	if err != nil {
		return nil, err
	}
	ids := []contextID{}
	for _, s := range schemas {
		for v := range c.state.Uses(s) {
			if c.canSee(v.Subject) {
				ids = append(ids, contextID{s.Context, s.ID})
				break
			}
		}
	}
	return ids, nil
}

// versionsWithPrefix returns the current versions that the client may see, soft-deleted or not, of the
// subjects that match the parameter "subjectPrefix" or else defaultPrefix.
func (c *call) versionsWithPrefix(defaultPrefix string) (versions []*staterecord.RegistryVersion, err error) {
	if err := c.refresh(); err != nil {
		return nil, err
	}
	prefix := c.query.Get("subjectPrefix")
	if !c.query.Has("subjectPrefix") && !c.hasContextPrefix {
		prefix = defaultPrefix
	}
	// anyContext is ":*:", which starts a prefix that matches in every context.
	namePrefix, inAnyContext := strings.CutPrefix(prefix, anyContext)
	storedPrefix := "" // with its context, as subjects are stored
	if !inAnyContext {
		storedPrefix = registry.QualifySubject(c.context, prefix)
		_, namePrefix = metadata.SplitSubject(storedPrefix)
	}
	for v := range c.state.VersionsWithPrefix(storedPrefix) {
		context, name := metadata.SplitSubject(v.Subject)
		isInContext := inAnyContext || context == metadata.ContextOf(storedPrefix)
		if isInContext && strings.HasPrefix(name, namePrefix) && c.canSee(v.Subject) {
			versions = append(versions, v)
		}
	}
	return versions, nil
}

func isDeleted(v *staterecord.RegistryVersion) bool { return v.Deleted }

func (c *call) listSchemas() (any, error) {
	versions, err := c.versionsWithPrefix("" /* defaultPrefix */)
	if !c.flag("deleted") {
		versions = slices.DeleteFunc(versions, isDeleted)
	}
	if c.flag("latestOnly") { // keeps the last version of each subject
		slices.Reverse(versions)
		haveSameSubject := func(a, b *staterecord.RegistryVersion) bool { return a.Subject == b.Subject }
		versions = slices.CompactFunc(versions, haveSameSubject)
		slices.Reverse(versions)
	}
	return streamList(paginate(c, versions), c.describe), err
}

func (c *call) listSubjects() (any, error) {
	versions, err := c.versionsWithPrefix(anyContext)
	all := subjectsOf(versions)
	live := subjectsOf(slices.DeleteFunc(versions, isDeleted))
	switch {
	case c.flag("deletedOnly"):
		all = slices.DeleteFunc(all, func(subject string) bool {
			_, isLive := slices.BinarySearch(live, subject)
			return isLive
		})
	case !c.flag("deleted"):
		all = live
	}
	return paginate(c, all), err
}

func (c *call) listContexts() (any, error) {
	if err := c.refresh(); err != nil {
		return nil, err
	}
	return paginate(c, c.state.Contexts()), nil
}
