package registry

import (
	"crypto/sha256"
	"slices"
	"sync"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// lookUp returns the version of a subject that has the schema in the request.
func (c *call) lookUp() (any, error) {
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
		return nil, registry.Errorf(registry.SchemaNotFound, "subject %q does not have this schema", subject)
	}
	// This applies the query parameter "format" to the schema.
	return c.describeInFormat(v)
}

// findMatch returns the latest version that has the candidate's schema, among those that are soft-deleted
// or those that are not. If it returns nil, it has parsed the candidate. The candidate is the schema
// of a request, and to print a schema is to format it again after parsing. findMatch tries the
// cheapest comparison first:
//
//  1. The stored text is that of the request.
//  2. The stored text is the one that would be stored.
//  3. The two are equal once both are printed in the same way. Another registry has printed an imported
//     text, and only some clients ask for normalization.
func (c *call) findMatch(cand *candidate, deleted bool) (*schema.RegistryVersion, error) {
	all := slices.Collect(c.state.Versions(cand.subject))
	versions, err := c.filterVersions(all, func(v *schema.RegistryVersion) bool {
		return v.Deleted == deleted && matchesApartFromText(cand, v, c.state.SchemaOf(v))
	})
	if err != nil {
		return nil, err
	}
	slices.Reverse(versions)
	if v, err := c.findText(versions, cand.content.Text); v != nil || err != nil {
		return v, err
	}
	// Parsing can take a second of CPU time, so it waits for the client's turn. It replaces
	// content.Text with the text that would be stored.
	if !cand.isParsed {
		if err := c.inTurn(func() error { return c.parse(cand) }); err != nil {
			return nil, err
		}
		if v, err := c.findText(versions, cand.content.Text); v != nil || err != nil {
			return v, err
		}
	}
	want := cand.fingerprint
	for _, v := range versions {
		got, err := c.fingerprintOfVersion(v)
		if err != nil {
			return nil, err
		}
		if got.text == want.text || (cand.matchesNormalized && got.normalized == want.normalized) {
			return v, nil
		}
	}
	return nil, nil
}

// findText returns the first of versions whose schema has the text, or nil.
func (c *call) findText(versions []*schema.RegistryVersion, text string) (*schema.RegistryVersion, error) {
	found, err := c.filterVersions(versions, func(v *schema.RegistryVersion) bool {
		return c.state.SchemaOf(v).Text == text
	})
	if len(found) == 0 || err != nil {
		return nil, err
	}
	return found[0], nil
}

// matchesApartFromText ignores the order of the references, on which no client's data depends.
func matchesApartFromText(cand *candidate, v *schema.RegistryVersion, s *schema.RegistrySchema) bool {
	// A request without a version number or without metadata accepts any.
	hasVersion := cand.version == 0 || cand.version == v.Version
	hasMetadata := !cand.hasMetadata || cand.content.Metadata == s.Metadata
	hasFormat := s.Format == cand.content.Format
	if !hasVersion || !hasMetadata || !hasFormat || len(s.References) != len(cand.content.References) {
		return false
	}
	// sourceOf qualifies each referenced subject with its context.
	ours := schema.SchemaContent{References: sortedReferences(cand.content.References)}
	theirs := schema.SchemaContent{References: sortedReferences(s.References)}
	return slices.Equal(sourceOf(cand.subject, &ours).References, sourceOf(cand.subject, &theirs).References)
}

// fingerprint holds hashes of a schema as printed, and as printed after normalization. It is zero
// if the schema cannot be parsed.
type fingerprint struct{ text, normalized [sha256.Size]byte }

func fingerprintOf(text, normalized string) fingerprint {
	return fingerprint{text: sha256.Sum256([]byte(text)), normalized: sha256.Sum256([]byte(normalized))}
}

// fingerprintOfVersion parses a version unless its fingerprint is cached. Parsing waits for the
// client's turn at the CPU, and only that wait can fail.
func (c *call) fingerprintOfVersion(v *schema.RegistryVersion) (fingerprint, error) {
	s := c.state.SchemaOf(v)
	key := fingerprintKey{context: s.Context, id: s.ID, guid: s.GUID}
	f, ok := c.fingerprints.get(key)
	if ok {
		return f, nil
	}
	err := c.inTurn(func() error {
		// A schema that cannot be parsed or normalized matches no candidate in that form. In the
		// second case it gets the hash of "", and a candidate is compared in that form only if its
		// own normalization has succeeded.
		if parsed, err := c.parseVersion(v); err == nil {
			normalized, _ := parsed.Normalized()
			f = fingerprintOf(parsed.Text(), normalized)
			c.fingerprints.put(key, f)
		}
		return nil
	})
	return f, err
}

// fingerprintsMax lets the cache hold all versions of the largest possible subject, in about 3 MB.
const fingerprintsMax = 1 << 14

// fingerprintCache saves parsing all versions of a subject for each new one.
type fingerprintCache struct {
	mu struct {
		sync.Mutex
		entries map[fingerprintKey]fingerprint
	}
}

type fingerprintKey struct {
	context string
	id      int32
	guid    ident.UUID
}

func (fc *fingerprintCache) get(key fingerprintKey) (fingerprint, bool) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	f, ok := fc.mu.entries[key]
	return f, ok
}

func (fc *fingerprintCache) put(key fingerprintKey, f fingerprint) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if fc.mu.entries == nil || len(fc.mu.entries) >= fingerprintsMax {
		fc.mu.entries = make(map[fingerprintKey]fingerprint)
	}
	fc.mu.entries[key] = f
}
