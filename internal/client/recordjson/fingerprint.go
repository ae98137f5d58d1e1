package recordjson

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// unknownFingerprint marks data that seems to have a schema ID, when no registry has supplied its schema.
const unknownFingerprint = "unknown"

// Identifier adds fingerprints to keys and values that keep their bytes. Those contain a schema ID,
// which means something else in another registry, and an Encoder can tell that only by the
// fingerprint. It is not safe for concurrent use.
type Identifier struct {
	decoder Decoder
	known   map[lookupKey]string
}

// NewIdentifier returns an Identifier that asks schemas only for data that seems to have an ID.
func NewIdentifier(schemas Schemas) *Identifier {
	const failedLookupsMax = 64 // other binary data must not cost a request for each record
	return &Identifier{
		decoder: Decoder{Schemas: schemas, FailedLookupsMax: failedLookupsMax},
		known:   map[lookupKey]string{},
	}
}

// Identify sets the fingerprints of the key and the value of r, unless they are decoded.
func (i *Identifier) Identify(ctx context.Context, r *Record) {
	c := serde.Context{Topic: r.Source.Topic}
	if len(r.Source.Headers) > 0 {
		c.Headers = new(serdeHeaders(r.Source))
	}
	i.identify(ctx, c, &r.Value)
	c.Key = true
	i.identify(ctx, c, &r.Key)
}

func (i *Identifier) identify(ctx context.Context, c serde.Context, f *Field) {
	if f.Bytes == nil || f.JSON != nil {
		return
	}
	id, ok := registry.SchemaIDOf(c, f.Bytes)
	if !ok {
		return
	}
	// An integer only looks as if it had an ID, so each one must fit the schema.
	mayBeInteger := len(f.Bytes) == Int64.fixedBytes()
	key := lookupKey{topic: c.Topic, isKey: c.Key, id: id}
	if fingerprint, ok := i.known[key]; ok && !mayBeInteger {
		f.Fingerprint = fingerprint
		return
	}
	decoded := i.decoder.detect(ctx, c, f.Bytes)
	f.Fingerprint = decoded.Fingerprint
	switch {
	case f.Fingerprint != "":
		if !mayBeInteger && len(i.known) < lookupsSizeMax {
			i.known[key] = f.Fingerprint
		}
	case decoded.Err == nil, mayBeInteger && errors.Is(decoded.Err, ErrNoRegistry):
	case !mayBeInteger, errors.Is(decoded.Err, serde.ErrTemporary):
		f.Fingerprint = unknownFingerprint
	}
}

const (
	alternativeOfProduce = "consume with --decode and produce with --%[1]s-schema; " +
		"--%[1]s-format raw keeps the bytes regardless"
	alternativeOfPipe = "register a schema for the %[1]s of the destination, or write JSON with --plain"
)

type identifiedSchema struct{ name, id, fingerprint string }

// checkExact fails if the schema ID of b, the bytes of m, does not have the meaning that it had where
// the record was read. An ID that is still free fails too, because a later schema will get it.
// alternative ends the remedy, with %[1]s for the name of m.
func (e *Encoder) checkExact(ctx context.Context, r *kgo.Record, m member, b []byte, alternative string) error {
	c := serde.Context{Topic: e.Topic, Key: m.name == "key", Headers: new(serdeHeaders(r))}
	id, ok := registry.SchemaIDOf(c, b)
	schema := identifiedSchema{name: m.name, id: id, fingerprint: m.encoding.fingerprint}
	if !ok || b == nil || e.Schemas == nil || e.checked[schema] {
		return nil
	}
	t, err := e.Schemas.ToJSON(ctx, c, b) // t has the fingerprint even if the data does not fit
	remedy := "copy the schemas with their IDs first (moldau schema import), or " + alternative
	switch {
	case t.Fingerprint == schema.fingerprint, errors.Is(err, ErrNoRegistry):
	case schema.fingerprint == unknownFingerprint && t.Fingerprint == "":
	case schema.fingerprint == unknownFingerprint:
		return fmt.Errorf("the %[1]s has the schema ID %[2]s, and was read without its schema, so schema %[2]s of "+
			"this registry may be another; consume with --registry, "+
			"or keep the bytes regardless with --%[1]s-format raw",
			m.name, id)
	case t.Fingerprint != "":
		return fmt.Errorf("the %[1]s has the schema ID %[2]s, which means another schema in this registry; "+remedy,
			m.name, id)
	default:
		return fmt.Errorf("cannot check the schema ID %[2]s of the %[1]s in this registry: %[3]w; "+remedy,
			m.name, id, err)
	}
	if e.checked == nil || len(e.checked) >= lookupsSizeMax {
		e.checked = map[identifiedSchema]bool{}
	}
	e.checked[schema] = true
	return nil
}
