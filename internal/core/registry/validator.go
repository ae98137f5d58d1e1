package registry

import (
	"encoding/binary"
	"fmt"
	"uuid"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The two ways in which Confluent's serializers name a schema: a magic byte, followed by the ID in
// big-endian order or by the GUID.
const (
	idMagic    = 0
	idLength   = 5
	guidMagic  = 1
	guidLength = 17
)

// Validator checks that records name a schema that is a version of their topic's subject, TOPIC-key or
// TOPIC-value, and is not deleted. It does not decode the data. It implements record.Inspector, and is
// not safe for concurrent use.
type Validator struct {
	state          *metadata.Registry
	key, value     fieldValidator
	foundUnknownID bool
}

type fieldValidator struct {
	name    string // key or value
	header  string // the header that can name the schema instead of the data
	subject string // empty if the field is not checked
	// accepted is the magic byte and the ID or GUID of the latest valid record. The records of a
	// batch usually share them.
	accepted string
}

// NewValidator returns a Validator for the records of a topic.
func NewValidator(state *metadata.Registry, topic string, fields config.SchemaValidation) *Validator {
	v := &Validator{
		state: state,
		key:   fieldValidator{name: "key", header: "__key_schema_id"},
		value: fieldValidator{name: "value", header: "__value_schema_id"},
	}
	if fields.Keys {
		v.key.subject = ResolveAlias(state, topic+"-key")
	}
	if fields.Values {
		v.value.subject = ResolveAlias(state, topic+"-value")
	}
	return v
}

// FoundUnknownID reports whether a record was rejected for an unknown schema ID or GUID. That
// schema may have been registered after the state that the Validator has.
func (v *Validator) FoundUnknownID() bool { return v.foundUnknownID }

// Inspect returns why a record is rejected, or "". A null key or value has no schema and is accepted.
func (v *Validator) Inspect(key, value []byte, headers []moldau.Header) string {
	if problem := v.check(&v.key, key, headers); problem != "" {
		return problem
	}
	return v.check(&v.value, value, headers)
}

func (v *Validator) check(f *fieldValidator, data []byte, headers []moldau.Header) string {
	if f.subject == "" || data == nil {
		return ""
	}
	// Deserializers prefer the last header to the data, unless that header is null.
	var lastHeader []byte
	for _, h := range headers {
		if string(h.Key) == f.header {
			lastHeader = h.Value
		}
	}
	if lastHeader != nil {
		data = lastHeader
	}
	isAsBefore := len(data) >= len(f.accepted) && string(data[:len(f.accepted)]) == f.accepted
	if f.accepted != "" && isAsBefore {
		return ""
	}
	switch {
	case len(data) >= idLength && data[0] == idMagic:
		id := int32(binary.BigEndian.Uint32(data[1:]))
		if LiveVersionWithID(v.state, f.subject, id) == nil {
			return v.unknown(f, fmt.Sprint("ID ", id))
		}
		f.accepted = string(data[:idLength])
	case len(data) >= guidLength && data[0] == guidMagic:
		guid := ident.UUID(data[1:guidLength])
		if !v.hasGUID(f.subject, guid) {
			return v.unknown(f, "GUID "+FormatGUID(guid))
		}
		f.accepted = string(data[:guidLength])
	default:
		return "the record's " + f.name + " has no schema ID, which confluent." + f.name +
			".schema.validation requires; use a serializer for the schema registry"
	}
	return ""
}

func (v *Validator) hasGUID(subject string, guid ident.UUID) bool {
	context := metadata.ContextOf(subject)
	for s := range v.state.SchemasWithGUID(guid) {
		if s.Context == context && LiveVersionWithID(v.state, subject, s.ID) != nil {
			return true
		}
	}
	return false
}

func (v *Validator) unknown(f *fieldValidator, schema string) string {
	v.foundUnknownID = true
	return "the record's " + f.name + " has the schema " + schema + ", which is not registered for subject " + f.subject
}

// FormatGUID returns the text form of RFC 9562.
func FormatGUID(guid ident.UUID) string {
	return uuid.UUID(guid).String()
}
