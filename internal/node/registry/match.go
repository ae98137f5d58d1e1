package registry

import (
	"slices"
	"sync"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/schemaformat"
)

// lookUp returns the version of a subject that has the schema in the request.
func (c *call) lookUp() (any, error) {
	if v, err := c.lookUpInsteadOf(access.Describe); v != nil || err != nil {
		return v, err
	}
	subject, err := c.openSubject(access.Describe)
	if err != nil {
		return nil, err
	}
	req, err := c.decodeSchemaRequest()
	if err != nil {
		return nil, err
	}
	withDeleted := c.flag("deleted")
	if len(registry.Versions(c.state, subject, withDeleted)) == 0 {
		return nil, registry.NoSubject(subject)
	}
	cand, err := c.newCandidate(subject, req)
	if err != nil {
		return nil, err
	}
	v, err := c.findMatch(cand, false /* deleted */)
	if v == nil && err == nil && withDeleted {
		v, err = c.findMatch(cand, true /* deleted */)
	}
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, registry.Errorf(registry.SchemaNotFound, "Schema not found in subject '%s'.", subject)
	}
	// This applies the query parameter "format" to the schema.
	return c.describeInFormat(v)
}

// lookUpInsteadOf serves a client that may not perform op on the subject in the path. Protobuf
// serializers look up or register each file that their schema imports. They get its version if they
// may read it. In any other case the result is nil.
func (c *call) lookUpInsteadOf(op access.Operation) (*versionJSON, error) {
	versions, err := c.readableInsteadOf(op)
	if len(versions) == 0 {
		return nil, err
	}
	subject := versions[0].Subject
	req, err := c.decodeSchemaRequest()
	if err != nil {
		return nil, err
	}
	// A request without a schema would inherit the latest one, which the client may not read.
	if req.Schema == nil || req.ID != 0 {
		return nil, c.deny(op, subject)
	}
	cand, err := c.newCandidate(subject, req)
	if err != nil {
		return nil, err
	}
	v, err := c.findAmong(versions, cand, false /* deleted */)
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, c.deny(op, subject)
	}
	out, err := c.describeInFormat(v)
	return &out, err
}

// findMatch returns the latest version that has the candidate's schema, among those that are soft-deleted
// or those that are not. If it returns nil, it has parsed the candidate. The candidate is the schema
// of a request, and to print a schema is to format it again after parsing. findMatch tries the
// cheapest comparison first:
//
//  1. The stored text is that of the request.
//  2. The stored text is the one that would be stored.
//  3. The two mean the same, and the version that is most like the candidate wins. Each client and
//     each registry spells a schema in its own way.
func (c *call) findMatch(cand *candidate, deleted bool) (*staterecord.RegistryVersion, error) {
	return c.findAmong(slices.Collect(c.state.Versions(cand.subject)), cand, deleted)
}

// findAmong is like findMatch for some versions of the subject, in ascending order.
func (c *call) findAmong(
	all []*staterecord.RegistryVersion, cand *candidate, deleted bool,
) (*staterecord.RegistryVersion, error) {
	versions, err := c.filterVersions(all, func(v *staterecord.RegistryVersion) bool {
		return v.Deleted == deleted && matchesApartFromText(cand, v, c.state.SchemaOf(v))
	})
	if err != nil {
		return nil, err
	}
	slices.Reverse(versions)
	if v, err := c.findText(versions, &cand.content); v != nil || err != nil {
		return v, err
	}
	// Parsing can take a second of CPU time, so it waits for the client's turn. It replaces
	// content.Text with the text that would be stored.
	if !cand.isParsed {
		if err := c.inTurn(func() error { return c.parse(cand) }); err != nil {
			return nil, err
		}
		if v, err := c.findText(versions, &cand.content); v != nil || err != nil {
			return v, err
		}
	}
	var best *staterecord.RegistryVersion
	bestLikeness := schemaformat.Different
	for _, v := range versions {
		fingerprint, err := c.fingerprintOf(c.state.SchemaOf(v))
		if err != nil {
			return nil, err
		}
		likeness := cand.fingerprint.Compare(fingerprint, cand.matchesNormalized)
		if likeness == schemaformat.SameText {
			return v, nil
		}
		if likeness > bestLikeness {
			best, bestLikeness = v, likeness
		}
	}
	return best, nil
}

// contentToStore returns the content of a schema that is the same as the parsed candidate, so that the
// new version gets its ID. That schema is of a soft-deleted version or of another subject. If there is
// none, it returns the candidate's own content.
func (c *call) contentToStore(cand *candidate) (*staterecord.SchemaContent, error) {
	former, err := c.findMatch(cand, true /* deleted */)
	if err != nil {
		return nil, err
	}
	if former != nil {
		s := c.state.SchemaOf(former)
		if s.Metadata == cand.content.Metadata && len(s.References) == len(cand.content.References) {
			return &s.SchemaContent, nil
		}
	}
	for s := range c.state.SchemasWithGUID(cand.guid) {
		respelled := cand.content
		respelled.Text = s.Text
		if s.Context != metadata.ContextOf(cand.subject) || !metadata.EqualContent(&respelled, &s.SchemaContent) {
			continue
		}
		if v, _ := c.visibleVersion([]*staterecord.RegistrySchema{s}); v == nil {
			continue // its text can have comments, which the client may not read
		}
		fingerprint, err := c.fingerprintOf(s) // different schemas can have one GUID
		if err != nil {
			return nil, err
		}
		if cand.fingerprint.Compare(fingerprint, cand.normalize) != schemaformat.Different {
			return &s.SchemaContent, nil
		}
	}
	return &cand.content, nil
}

// findText returns the first of versions that has the text of content and as many references, or nil.
func (c *call) findText(
	versions []*staterecord.RegistryVersion, content *staterecord.SchemaContent,
) (*staterecord.RegistryVersion, error) {
	found, err := c.filterVersions(versions, func(v *staterecord.RegistryVersion) bool {
		s := c.state.SchemaOf(v)
		return s.Text == content.Text && len(s.References) == len(content.References)
	})
	if len(found) == 0 || err != nil {
		return nil, err
	}
	return found[0], nil
}

// matchesApartFromText ignores the order of the references, on which no client's data depends.
func matchesApartFromText(cand *candidate, v *staterecord.RegistryVersion, s *staterecord.RegistrySchema) bool {
	// A request without a version number or without metadata accepts any.
	hasVersion := cand.version == 0 || cand.version == v.Version
	hasMetadata := !cand.hasMetadata || cand.content.Metadata == s.Metadata
	hasFormat := s.Format == cand.content.Format
	if !hasVersion || !hasMetadata || !hasFormat {
		return false
	}
	// Java's Avro serializer sends a schema with the types of its references inlined.
	if s.Format == string(schemaformat.Avro) && len(cand.content.References) == 0 {
		return true
	}
	if len(s.References) != len(cand.content.References) {
		return false
	}
	ours := staterecord.SchemaContent{References: sortedReferences(cand.content.References)}
	theirs := staterecord.SchemaContent{References: sortedReferences(s.References)}
	return slices.Equal(sourceOf(cand.subject, &ours).References, sourceOf(cand.subject, &theirs).References)
}

// fingerprintOf parses a schema unless its fingerprint is cached. Parsing waits for the client's turn
// at the CPU, and only that wait can fail. A schema that cannot be parsed matches no candidate.
func (c *call) fingerprintOf(s *staterecord.RegistrySchema) (schemaformat.Fingerprint, error) {
	key := fingerprintKey{context: s.Context, id: s.ID, guid: s.GUID}
	f, ok := c.fingerprints.get(key)
	if ok {
		return f, nil
	}
	err := c.inTurn(func() error {
		source := sourceOf(metadata.JoinSubject(s.Context, ""), &s.SchemaContent)
		if parsed, err := schemaformat.ParseStored(source, c.resolve); err == nil {
			f = parsed.Fingerprint()
			c.fingerprints.put(key, f)
		}
		return nil
	})
	return f, err
}

// fingerprintsMax lets the cache hold all versions of the largest possible subject, in about 5 MB.
const fingerprintsMax = 1 << 14

// fingerprintCache saves parsing all versions of a subject for each new one.
type fingerprintCache struct {
	mu struct {
		sync.Mutex
		entries map[fingerprintKey]schemaformat.Fingerprint
	}
}

type fingerprintKey struct {
	context string
	id      int32
	guid    ident.UUID
}

func (fc *fingerprintCache) get(key fingerprintKey) (schemaformat.Fingerprint, bool) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	f, ok := fc.mu.entries[key]
	return f, ok
}

func (fc *fingerprintCache) put(key fingerprintKey, f schemaformat.Fingerprint) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if fc.mu.entries == nil || len(fc.mu.entries) >= fingerprintsMax {
		fc.mu.entries = make(map[fingerprintKey]schemaformat.Fingerprint)
	}
	fc.mu.entries[key] = f
}
