// Package registry decides the changes of the schema registry, as pure functions from a metadata Image
// and a [Command] to a [Result] and metadata records. See docs/internals/services.md.
//
// The active controller runs [Decide], so commands are serial and a schema gets one ID. It never parses
// a schema, which could delay the cluster. The broker that received the request has parsed and checked
// it, and the command names the state on which that check was based. If that state has changed, the
// broker checks again.
package registry

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Command is a change of the registry. It has exactly one operation. Nodes exchange it as JSON.
type Command struct {
	// Subject is the subject to change. For SetConfig and SetMode it can also be a context, such as
	// ":.staging:", or "" for the whole registry. For ReserveIDs only its context matters.
	Subject string `json:"subject"`
	// BytesMax is the size beyond which the registry must not grow.
	BytesMax   int64       `json:"bytes_max"`
	Register   *Register   `json:"register,omitempty"`
	Delete     *Delete     `json:"delete,omitempty"`
	SetConfig  *SetConfig  `json:"set_config,omitempty"`
	SetMode    *SetMode    `json:"set_mode,omitempty"`
	ReserveIDs *ReserveIDs `json:"reserve_ids,omitempty"`
	Copy       []CopyStep  `json:"copy,omitempty"` // its steps name their own subjects
}

// Result is the outcome of a Command.
type Result struct {
	Error *Error `json:"error,omitempty"`
	// Version is the version that Register has added or found.
	Version *staterecord.RegistryVersion `json:"version,omitempty"`
	// Deleted lists the versions that Delete has deleted.
	Deleted []int32 `json:"deleted,omitempty"`
	// Referrer is a version that has caused ReferenceExists. The message omits it, because the client may
	// not be allowed to see it.
	Referrer *staterecord.RegistryVersion `json:"referrer,omitempty"`
}

// Code is an error code of Confluent's REST API. Its first three digits are the HTTP status.
type Code int

// The error codes.
const (
	BadRequest            Code = 400
	Forbidden             Code = 40301
	NotFound              Code = 404
	SubjectNotFound       Code = 40401
	VersionNotFound       Code = 40402
	SchemaNotFound        Code = 40403
	SubjectSoftDeleted    Code = 40404
	SubjectNotSoftDeleted Code = 40405
	VersionSoftDeleted    Code = 40406
	VersionNotSoftDeleted Code = 40407
	ConfigNotFound        Code = 40408
	ModeNotFound          Code = 40409
	MethodNotAllowed      Code = 405
	Incompatible          Code = 40901
	TooLarge              Code = 413
	UnsupportedMediaType  Code = 415
	InvalidSchema         Code = 42201
	InvalidVersion        Code = 42202
	InvalidConfig         Code = 42203
	InvalidMode           Code = 42204
	NotPermitted          Code = 42205
	ReferenceExists       Code = 42206
	InvalidSubject        Code = 42208
	InvalidRuleSet        Code = 42210
	// Unavailable means that the request can be repeated. A change may or may not have been made.
	Unavailable Code = 50302
	// Stale means that the state has changed since the broker checked the schema of a Register. It
	// never reaches a client.
	Stale Code = 50303
)

// Status returns the HTTP status of the code.
func (c Code) Status() int {
	if c >= 1000 { // two more digits follow the status
		return int(c) / 100
	}
	return int(c)
}

// Error is a rejection, in the form in which clients receive it.
type Error struct {
	Code    Code   `json:"error_code"`
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an Error with a formatted message.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// decision collects the outcome of one command.
type decision struct {
	im      *metadata.Image
	state   *metadata.Registry
	subject string
	result  Result
	records []staterecord.Record
}

func (d *decision) add(recs ...staterecord.Record) { d.records = append(d.records, recs...) }

// Decide returns the result of a command and the records that carry it out. A rejected command has no
// records. Repeating a command that has succeeded adds nothing to the registry.
func Decide(im *metadata.Image, c *Command, now time.Time) (Result, []staterecord.Record) {
	d := &decision{im: im, state: im.Registry(), subject: c.Subject}
	var err *Error
	switch {
	case c.Register != nil:
		err = d.register(c.Register, now)
	case c.Delete != nil:
		err = d.delete(c.Delete)
	case c.SetConfig != nil:
		err = d.setConfig(c.SetConfig)
	case c.SetMode != nil:
		err = d.setMode(c.SetMode)
	case c.ReserveIDs != nil:
		err = d.reserveIDs(c.ReserveIDs)
	case c.Copy != nil:
		err = d.copyAll(c.Copy)
	default:
		err = Errorf(Unavailable, "the active controller does not know this request; upgrade it")
	}
	if err == nil {
		err = d.checkSize(c)
	}
	if err != nil {
		return Result{Error: err, Referrer: d.result.Referrer}, nil
	}
	return d.result, d.records
}

// checkSize keeps clients from filling the memory of every node. A full registry still accepts what
// does not make it grow, and the changes of mode that are needed to delete from it.
func (d *decision) checkSize(c *Command) *Error {
	changesExistingMode := c.SetMode != nil && d.hasVersionsOrSettings()
	if c.Delete != nil || changesExistingMode {
		return nil
	}
	// Applying the records to the immutable Image shows the size that the registry would have.
	after, _ /* delta */ := d.im.Apply(d.im.Offset(), d.im.Epoch(), d.records)
	if size := after.Registry().Bytes(); size <= max(c.BytesMax, d.state.Bytes()) {
		return nil
	}
	return Errorf(NotPermitted, "the registry is full: it has %d of %d bytes; delete schemas permanently, "+
		"or raise moldau.schema.registry.max.bytes", d.state.Bytes(), c.BytesMax)
}

func (d *decision) hasVersionsOrSettings() bool {
	hasSettings := d.state.Settings(d.subject) != staterecord.RegistrySettings{Scope: d.subject}
	return hasSettings || len(Versions(d.state, d.subject, true /* withDeleted */)) > 0
}

// Versions returns the versions of a subject in ascending order.
func Versions(state *metadata.Registry, subject string, withDeleted bool) []*staterecord.RegistryVersion {
	all := slices.Collect(state.Versions(subject))
	if withDeleted {
		return all
	}
	return slices.DeleteFunc(all, func(v *staterecord.RegistryVersion) bool { return v.Deleted })
}

// Latest stands for the highest version of a subject.
const Latest = -1

// FindVersion returns a version of a subject, which may be given as Latest.
func FindVersion(
	state *metadata.Registry, subject string, number int32, withDeleted bool,
) (*staterecord.RegistryVersion, *Error) {
	if v := state.Version(subject, number); v != nil && (withDeleted || !v.Deleted) {
		return v, nil
	}
	versions := Versions(state, subject, withDeleted)
	switch {
	case len(versions) == 0:
		return nil, NoSubject(subject)
	case number == Latest:
		return versions[len(versions)-1], nil
	}
	return nil, NoVersion(number)
}

// NoSubject returns the error for a subject without versions. Clients match its text.
func NoSubject(subject string) *Error {
	return Errorf(SubjectNotFound, "Subject '%s' not found.", subject)
}

// NoVersion returns the error for a version that a subject lacks. Clients match its text.
func NoVersion(number int32) *Error {
	return Errorf(VersionNotFound, "Version %d not found.", number)
}

// LiveVersionWithID returns a version of subject that has the schema ID and is not deleted, or nil.
func LiveVersionWithID(state *metadata.Registry, subject string, id int32) *staterecord.RegistryVersion {
	for v := range state.VersionsWithID(subject, id) {
		if !v.Deleted {
			return v
		}
	}
	return nil
}
