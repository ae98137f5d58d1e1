package recordjson

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// MappedEncoder encodes the results of a Mapping for one topic. It is not safe for concurrent use.
//
// If the topic has a schema, as Key or Value of the Encoder says, data is written with it. Otherwise, data keeps
// its own format and schema. In both cases it keeps its bytes if it is unchanged and they mean the same.
type MappedEncoder struct {
	Encoder
	// IsPlain writes data that had a schema as JSON.
	IsPlain bool
	// IsForeign means that the input's schema IDs are those of another registry.
	IsForeign bool
}

// UseTopicSchemas sets Key and Value to the latest schemas of the topic, as far as it has any.
func (e *Encoder) UseTopicSchemas(ctx context.Context) (err error) {
	if e.Key, err = e.findSchema(ctx, "key"); err != nil {
		return err
	}
	e.Value, err = e.findSchema(ctx, "value")
	return err
}

func (e *Encoder) findSchema(ctx context.Context, name string) (Encoding, error) {
	_, err := e.writer(ctx, name, registry.Selector{}) // remembers the version
	response, isResponse := errors.AsType[*sr.ResponseError](err)
	isAbsent := isResponse && response.StatusCode == http.StatusNotFound && !errors.Is(err, serde.ErrTemporary)
	switch {
	case isAbsent || errors.Is(err, ErrNoRegistry):
		return Encoding{}, nil
	case err != nil:
		return Encoding{}, err
	}
	return Encoding{Format: Registry}, nil
}

// Encode sets all of r but its partition.
func (e *MappedEncoder) Encode(ctx context.Context, in *Record, m *Mapped, r *kgo.Record) (err error) {
	r.Topic = e.Topic
	r.Timestamp = m.Timestamp
	r.Headers = m.Headers
	if r.Key, err = e.encodePart(ctx, r, "key", &in.Key, m.Key, e.Key); err != nil {
		return err
	}
	r.Value, err = e.encodePart(ctx, r, "value", &in.Value, m.Value, e.Value)
	return err
}

// encodePart encodes the key or value f, or edited unless that is nil. chosen has the topic's schema, if any.
func (e *MappedEncoder) encodePart(
	ctx context.Context, r *kgo.Record, name string, f *Field, edited []byte, chosen Encoding,
) ([]byte, error) {
	m := member{name: name, json: edited}
	if edited == nil {
		keepsBytes, err := e.keepsBytes(ctx, name, f, chosen)
		if err != nil {
			return nil, err
		}
		if keepsBytes {
			return f.Bytes, e.checkForeign(ctx, r, name, f)
		}
		m.json = f.complete().appendValue(nil)
	}
	switch {
	case isNull(m.json):
	case f.Schema != "" && !e.IsPlain:
		m.encoding = Encoding{f.Format, registry.Selector{ID: f.Schema, Message: f.Message}, f.Fingerprint}
	case f.Schema == "" && f.Format.keepsFor(m.json):
		m.encoding.Format = f.Format
	}
	if f.Schema != "" {
		r.Headers = withoutSchemaID(r.Headers, name)
	}
	encoded, err := e.encodeMember(ctx, r, m, chosen)
	switch {
	case err == nil || IsRegistryFailure(err):
		return encoded, err
	case m.encoding.Format.HasSchema() && !chosen.Format.HasSchema():
		return nil, fmt.Errorf("%w; that is the schema of the input, so register one for %s-%s, or add --plain",
			hideData(err, m.json), e.Topic, name)
	}
	return nil, hideData(err, m.json)
}

// keepsBytes reports whether unchanged data needs no conversion.
func (e *MappedEncoder) keepsBytes(ctx context.Context, name string, f *Field, chosen Encoding) (bool, error) {
	needsDecoding := chosen.Format.HasSchema() || (e.IsPlain && f.Schema != "")
	switch {
	case f.Bytes == nil || !needsDecoding:
		return true, nil
	case f.Err != nil:
		return false, fmt.Errorf("cannot decode the %s: %w", name, f.Err)
	case f.Format == Base64:
		return false, fmt.Errorf("the %s is binary data, but %s has a schema for it", name, e.Topic)
	case e.IsPlain || e.IsForeign || f.Format == Bare:
		return false, nil
	}
	w, err := e.writer(ctx, name, chosen.Schema)
	return err == nil && w.Fingerprint == f.Fingerprint && strconv.Itoa(w.ID) == f.Schema, err
}

// checkForeign fails if the bytes of f have a schema ID that means something else in the topic's registry.
func (e *MappedEncoder) checkForeign(ctx context.Context, r *kgo.Record, name string, f *Field) error {
	if !e.IsForeign && !e.IsPlain {
		return nil
	}
	if errors.Is(f.Err, serde.ErrTemporary) { // it is unknown whether f has a schema
		return f.Err
	}
	if f.Fingerprint == "" {
		return nil
	}
	m := member{name: name, encoding: Encoding{fingerprint: f.Fingerprint}}
	return e.checkExact(ctx, r, m, f.Bytes, alternativeOfPipe)
}

// keepsFor reports whether data of this format stays in it after a change to text. A number may have become
// its hash, and then is text.
func (f Format) keepsFor(text []byte) bool {
	if _, _, isWindowed := f.cutWindow(); isWindowed {
		return text[0] == '{'
	}
	isNumber := text[0] == '-' || (text[0] >= '0' && text[0] <= '9')
	return isNumber && f != UUID && f.fixedBytes() > 0
}
