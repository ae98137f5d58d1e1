package registry

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Register adds a schema to a subject, unless the subject has it already. With an explicit Version
// it is added even then, and is rejected unless that is the next version.
type Register struct {
	Content staterecord.SchemaContent `json:"content"`
	GUID    ident.UUID                `json:"guid"`
	// Basis is the result of [Basis] for the state in which the schema was checked. An import needs none.
	Basis []byte `json:"basis,omitempty"`
	// Version is the version that the client expects, or 0 for the next.
	Version int32 `json:"version,omitempty"`
	// ID, if not 0, makes this an import, which needs the mode IMPORT.
	ID int32 `json:"id,omitempty"`
	// Deleted imports the version as soft-deleted.
	Deleted bool `json:"deleted,omitempty"`
	// Force lets an import use an ID that belonged to another schema until its permanent deletion.
	Force bool `json:"force,omitempty"`
}

// versionsMax limits the versions of a subject, because a command visits all of them.
const versionsMax = 10_000

// Basis returns a hash of everything on which the check of a new version of subject depends: its
// config, its versions, and the versions that the new one refers to.
func Basis(state *metadata.Registry, subject string, references []staterecord.SchemaReference) []byte {
	var data []byte
	// A version is encoded as 0 if it is missing or deleted, and otherwise as 1, its number and its
	// ID.
	addVersion := func(v *staterecord.RegistryVersion) {
		if v == nil || v.Deleted {
			data = append(data, 0)
			return
		}
		data = append(data, 1)
		data = binary.AppendVarint(data, int64(v.Version))
		data = binary.AppendVarint(data, int64(v.ID))
	}
	for _, scope := range scopesOf(subject) { // the subject, its context and the whole registry
		data = fmt.Appendf(data, "%s\n", state.Settings(scope).Config)
	}
	for _, ref := range references {
		addVersion(state.Version(metadata.ReferencedSubject(metadata.ContextOf(subject), ref), ref.Version))
	}
	for v := range state.Versions(subject) {
		addVersion(v)
	}
	sum := sha256.Sum256(data)
	return sum[:]
}

// register adds the records of a Register to d, the outcome of the command. d.state is the registry
// of the image d.im, which also stores the next schema ID of each context.
func (d *decision) register(r *Register, now time.Time) *Error {
	if r.Content.Text == "" {
		return Errorf(InvalidSchema, "the schema is empty")
	}
	if err := CheckRegisterMode(d.state, d.subject, r.ID); err != nil {
		return err
	}
	if r.ID != 0 {
		return d.importVersion(r, now)
	}
	if string(r.Basis) != string(Basis(d.state, d.subject, r.Content.References)) {
		return Errorf(Stale, "subject %q has changed during the check", d.subject)
	}
	context := metadata.ContextOf(d.subject)
	s := d.findSchema(&r.Content)
	if s != nil && r.Version == 0 {
		d.result.Version = LiveVersionWithID(d.state, d.subject, s.ID)
	}
	if d.result.Version != nil { // the subject has the schema already
		return nil
	}
	number, err := d.nextVersion()
	if err != nil {
		return err
	}
	if r.Version != 0 && r.Version != number {
		return Errorf(InvalidSchema, "the version is %d, but the next version of subject %q is %d",
			r.Version, d.subject, number)
	}
	if s == nil {
		id := d.im.NextSchemaID(context)
		for id <= math.MaxInt32 && d.state.SchemaOrTombstone(context, int32(id)) != nil { // a mirror has copied it
			id++
		}
		if id > math.MaxInt32 {
			return Errorf(NotPermitted, "context %q has used all schema IDs; use another context", context)
		}
		s = &staterecord.RegistrySchema{Context: context, ID: int32(id), GUID: r.GUID, SchemaContent: r.Content}
		d.add(s, d.im.SetNextSchemaID(context, id+1))
	}
	d.removeReplacedVersions(s.ID)
	d.addVersion(number, s.ID, false /* deleted */, now)
	return nil
}

// CheckRegisterMode returns an error unless the mode of subject allows a new version. id is the ID that
// the request gives the schema, or 0.
func CheckRegisterMode(state *metadata.Registry, subject string, id int32) *Error {
	mode := EffectiveMode(state, subject)
	switch {
	case mode.isReadOnly():
		return readOnly(subject)
	case mode == Import && id == 0:
		return Errorf(NotPermitted, "subject %q is in IMPORT mode, so the request needs an id", subject)
	case mode != Import && id != 0:
		return Errorf(NotPermitted, "the request has an id, but subject %q is not in IMPORT mode", subject)
	}
	return nil
}

// findSchema returns the schema that equals c, or nil. An import can give one schema several IDs, and
// the one that the subject has is then preferred.
func (d *decision) findSchema(c *staterecord.SchemaContent) *staterecord.RegistrySchema {
	first := d.state.SchemaWithContent(metadata.ContextOf(d.subject), c)
	if first == nil {
		return nil
	}
	for v := range d.state.Versions(d.subject) {
		s := d.state.SchemaOf(v)
		if s.GUID == first.GUID && metadata.EqualContent(&s.SchemaContent, c) {
			return s
		}
	}
	return first
}

func (d *decision) nextVersion() (int32, *Error) {
	versions := Versions(d.state, d.subject, true /* withDeleted */)
	if len(versions) == 0 {
		return 1, nil
	}
	last := versions[len(versions)-1].Version
	if len(versions) >= versionsMax || last == math.MaxInt32 {
		return 0, Errorf(NotPermitted, "subject %q has too many versions; delete some permanently", d.subject)
	}
	return last + 1, nil
}

// removeReplacedVersions removes the soft-deleted versions of a schema that is registered again. It
// keeps those that other schemas refer to, which could otherwise no longer be read.
func (d *decision) removeReplacedVersions(id int32) {
	search := d.newReferrerSearch(true /* withDeleted */, nil /* ignoredVersions */)
	for v := range d.state.VersionsWithID(d.subject, id) {
		if v.Deleted && search.find(v) == nil {
			d.add(removalOf(v))
		}
	}
}

func (d *decision) addVersion(number, id int32, deleted bool, now time.Time) {
	d.result.Version = &staterecord.RegistryVersion{
		Subject:     d.subject,
		Version:     number,
		ID:          id,
		TimestampMs: now.UnixMilli(),
		Deleted:     deleted,
	}
	d.add(d.result.Version)
}

// importVersion adds a version with the numbers that it has in another registry. It never changes what
// an ID or a version stands for.
func (d *decision) importVersion(r *Register, now time.Time) *Error {
	if err := d.importSchema(r); err != nil {
		return err
	}
	existing := d.state.Version(d.subject, r.Version)
	if r.Version == 0 {
		existing = LiveVersionWithID(d.state, d.subject, r.ID)
	}
	switch {
	case existing == nil:
		next, err := d.nextVersion()
		if err != nil {
			return err
		}
		if r.Version != 0 {
			next = r.Version
		}
		d.addVersion(next, r.ID, r.Deleted, now)
	case existing.ID != r.ID:
		return Errorf(NotPermitted, "version %d of subject %q has the schema ID %d, and cannot be overwritten",
			existing.Version, d.subject, existing.ID)
	case existing.Deleted != r.Deleted:
		d.addVersion(existing.Version, r.ID, r.Deleted, now)
	default:
		d.result.Version = existing
	}
	return nil
}

func (d *decision) importSchema(r *Register) *Error {
	context := metadata.ContextOf(d.subject)
	old := d.state.SchemaOrTombstone(context, r.ID)
	switch {
	case old == nil: // the ID is free
	case metadata.EqualContent(&old.SchemaContent, &r.Content):
		return nil
	case old.Text != "": // otherwise old is the tombstone of a permanently deleted schema
		return Errorf(NotPermitted, "schema ID %d belongs to another schema, and cannot be overwritten", r.ID)
	case old.GUID != r.GUID && !r.Force:
		return Errorf(NotPermitted, "schema ID %d belonged to another schema, which was deleted permanently; "+
			"import into another context, or add force=true if no record and no client has that ID", r.ID)
	}
	next := max(d.im.NextSchemaID(context), int64(r.ID)+1) // no new schema may get the imported ID
	d.add(&staterecord.RegistrySchema{Context: context, ID: r.ID, GUID: r.GUID, SchemaContent: r.Content})
	d.add(d.im.SetNextSchemaID(context, next))
	return nil
}

// ReserveIDs makes the new schemas of a context get higher IDs than Last. It leaves the lower ones free
// for an import, because the other registry may have schemas for them that were not copied yet.
type ReserveIDs struct {
	Last int32 `json:"last"`
}

func (d *decision) reserveIDs(r *ReserveIDs) *Error {
	if EffectiveMode(d.state, d.subject).isReadOnly() {
		return readOnly(d.subject)
	}
	context := metadata.ContextOf(d.subject)
	if next := int64(r.Last) + 1; next > d.im.NextSchemaID(context) {
		d.add(d.im.SetNextSchemaID(context, next))
	}
	return nil
}
