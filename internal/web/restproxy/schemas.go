package restproxy

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/schemaformat"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
)

const (
	// registryURL is only a name. The transport reaches the registry in this process.
	registryURL = "http://registry"
	// schemasAgeMax is how long a user can still use a schema after its deletion, or without its ACL.
	schemasAgeMax    = 30 * time.Second
	schemaCachesMax  = 32
	registryCallsMax = 4
	// choicesMax limits the schemas of one request.
	choicesMax = 64
	// schemaDataBytesMax limits JSON that is encoded with a schema, which takes many times its size.
	schemaDataBytesMax = 2 << 20
)

// schemaCaches holds the compiled schemas of the recent users.
type schemaCaches struct {
	mu struct {
		sync.Mutex
		byUser map[[2]string]schemaCache // by principal and host
	}
}

type schemaCache struct {
	schemas recordjson.Schemas
	groups  []string // another token of the same user may list others
	since   time.Time
}

// registryTransport returns the way to the registry with the user's permissions, or nil if there is none.
func (rq *request) registryTransport() http.RoundTripper {
	return rq.proxy.opt.Registry(rq.user, rq.proxy.opt.Groups(rq.r), rq.host)
}

// schemas returns the registry as the user sees it, or nil if there is none.
func (rq *request) schemas() recordjson.Schemas {
	transport := rq.registryTransport()
	if transport == nil {
		return nil
	}
	c := &rq.proxy.schemaCaches
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.mu.byUser, func(_ [2]string, s schemaCache) bool { return time.Since(s.since) > schemasAgeMax })
	key := [2]string{rq.user, rq.host}
	groups := rq.proxy.opt.Groups(rq.r).Names()
	if cached, ok := c.mu.byUser[key]; ok && slices.Equal(cached.groups, groups) {
		return cached.schemas
	}
	if c.mu.byUser == nil || len(c.mu.byUser) >= schemaCachesMax {
		c.mu.byUser = map[[2]string]schemaCache{}
	}
	config := registry.Config{URLs: []string{registryURL}, Transport: transport}
	schemas, _ := recordjson.NewSchemas(config) // it rejects only a bad URL
	// Decoding a large record takes much memory, so those take turns.
	schemas = recordjson.LimitSchemas(schemas, rq.proxy.largeRecords, rq.user)
	c.mu.byUser[key] = schemaCache{schemas: schemas, groups: groups, since: time.Now()}
	return schemas
}

// withRegistry runs work that may wait for the registry and compile a schema. The caller must not
// hold one of the proxy's CPUs (request.compute), or else a registry that is unavailable would stop
// the requests without schemas too.
func (rq *request) withRegistry(ctx context.Context, work func() error) error {
	if err := rq.proxy.registryCalls.Acquire(ctx, rq.user); err != nil {
		return fmt.Errorf("%w: too many requests are waiting for schemas", serde.ErrTemporary)
	}
	defer rq.proxy.registryCalls.Release()
	return work()
}

// decodingSchemas is for a request that holds one of the proxy's CPUs (request.compute). It gives
// that up while it loads a schema for the first time.
type decodingSchemas struct {
	recordjson.Schemas
	rq     *request
	loaded map[string]bool // by schema ID
}

// schemasForDecoding returns nil if there is no registry.
func (rq *request) schemasForDecoding() recordjson.Schemas {
	schemas := rq.schemas()
	if schemas == nil {
		return nil
	}
	return decodingSchemas{Schemas: schemas, rq: rq, loaded: map[string]bool{}}
}

// ToJSON implements recordjson.Schemas.
func (s decodingSchemas) ToJSON(ctx context.Context, c serde.Context, b []byte) (t registry.Transcoded, err error) {
	id, _ := registry.SchemaIDOf(c, b) // the decoder has found one
	if s.loaded[id] {
		return s.Schemas.ToJSON(ctx, c, b)
	}
	s.rq.withoutCPU(ctx, func() {
		err = s.rq.withRegistry(ctx, func() (err error) {
			t, err = s.Schemas.ToJSON(ctx, c, b)
			return err
		})
	})
	s.loaded[id] = t.Type != "" // the type is set once the schema is found, even if the data does not fit
	return t, err
}

// Writer implements recordjson.Schemas. A decoder calls it once for data without a schema ID.
func (s decodingSchemas) Writer(ctx context.Context, selector registry.Selector) (w *registry.JSONWriter, err error) {
	s.rq.withoutCPU(ctx, func() {
		err = s.rq.withRegistry(ctx, func() (err error) {
			w, err = s.Schemas.Writer(ctx, selector)
			return err
		})
	})
	return w, err
}

// formatChoice is how a request describes its keys or its values.
type formatChoice struct {
	part   string // "key" or "value"
	format string // by its name in v3; empty for that of the schema

	subject, strategy string
	schema            string // the text of one to register
	hasID             bool
	id, version       int
}

// resolvedFormat encodes keys or values.
type resolvedFormat struct {
	name     string
	encoder  encoder
	schemaID *int // nil without a schema
	subject  string
	version  int // 0 if unknown
}

type resolution struct {
	format resolvedFormat
	err    error
}

func isSchemaFormat(name string) bool {
	return name == "AVRO" || name == "PROTOBUF" || name == "JSONSCHEMA"
}

// resolve returns the encoder for a choice. It asks the registry once for each.
func (p *producer) resolve(ctx context.Context, c formatChoice) (resolvedFormat, error) {
	var plain encoder
	switch c.format {
	case "BINARY":
		plain = encodeBinary
	case "JSON":
		plain = encodeJSON
	case "STRING":
		plain = encodeText
	}
	switch {
	case plain != nil && c == formatChoice{part: c.part, format: c.format}: // no field names a schema
		return resolvedFormat{name: c.format, encoder: plain}, nil
	case plain != nil:
		return resolvedFormat{}, unprocessable("%s: the format %s takes no schema", c.part, c.format)
	case c.format != "" && !isSchemaFormat(c.format):
		const types = "BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA"
		return resolvedFormat{}, unprocessable("%s: the type must be %s", c.part, types)
	}
	r, ok := p.formats[c]
	if !ok && len(p.formats) == choicesMax {
		return resolvedFormat{}, errorf(codeTooLarge, "a request must not use more than %d schemas", choicesMax)
	}
	if !ok {
		r.err = p.rq.withRegistry(ctx, func() (err error) {
			r.format, err = p.resolveSchema(ctx, c)
			return err
		})
		if r.err != nil {
			r.err = within(c.part, r.err)
		}
		p.formats[c] = r
	}
	return r.format, r.err
}

func (p *producer) resolveSchema(ctx context.Context, c formatChoice) (f resolvedFormat, err error) {
	if err := c.check(); err != nil {
		return f, err
	}
	schemas := p.rq.schemas()
	if schemas == nil {
		return f, errorf(codeUnknownSchema, "this node has no schema registry; "+
			"choose a format without a schema, or set moldau.schema.registry.listener")
	}
	// Readers look up the schema ID under ReaderSubject. AvroJSON selects the JSON encoding of
	// Avro's specification.
	selector := registry.Selector{
		Version:       c.version,
		ReaderSubject: p.topic.name + "-" + c.part,
		AvroJSON:      p.rq.avroForm != "readable",
		RejectBase64:  p.rq.avroForm == "",
	}
	if c.hasID {
		selector.Subject = cmp.Or(c.subject, selector.ReaderSubject)
		selector.ID = strconv.Itoa(c.id)
	} else if selector.Subject, err = c.subjectIn(p.topic.name); err != nil {
		return f, err
	}
	if c.schema != "" {
		if selector.Version, err = p.rq.register(ctx, selector.Subject, c); err != nil {
			return f, registryFailure(err)
		}
	}
	w, err := schemas.Writer(ctx, selector)
	if err != nil {
		return f, registryFailure(err)
	}
	f = resolvedFormat{name: w.Type, schemaID: &w.ID, version: w.Version}
	if !c.hasID {
		f.subject = selector.Subject
	}
	if f.name == "JSON" {
		f.name = "JSONSCHEMA"
	}
	if c.format != "" && c.format != f.name {
		return f, errorf(codeInvalidSchema, "schema %d has the type %s, not %s", w.ID, f.name, c.format)
	}
	f.encoder = func(v jsontext.Value) ([]byte, error) { return encodeWithSchema(w, v) }
	return f, nil
}

func encodeWithSchema(w *registry.JSONWriter, v jsontext.Value) ([]byte, error) {
	if len(v) > schemaDataBytesMax {
		return nil, errorf(codeTooLarge, "data for a schema must not exceed %d bytes", schemaDataBytesMax)
	}
	b, err := encodeJSON(v)
	if err == nil {
		b, err = w.FromJSON(b)
	}
	if errors.Is(err, avro.ErrAmbiguousString) {
		return nil, errorf(codeSchemaMismatch, "%v; to send values in the form that a read returns, "+
			"add ?avro_form=readable to the URL; for bytes in Avro's JSON encoding, add ?avro_form=standard", err)
	}
	if err != nil {
		return nil, errorf(codeSchemaMismatch, "%v", err)
	}
	return b, nil
}

func (c formatChoice) check() error {
	usesRecordName := c.strategy == "RECORD_NAME" || c.strategy == "TOPIC_RECORD_NAME"
	switch {
	case c.hasID && c.id < 1:
		return errorf(codeUnknownSchema, "a schema ID is positive")
	case c.hasID && (c.schema != "" || c.version != 0), c.schema != "" && c.version != 0:
		return unprocessable("schema, schema_id and schema_version exclude each other")
	case c.schema != "" && c.format == "":
		return unprocessable("a schema needs a type")
	case usesRecordName && c.subject == "" && c.schema == "" && !c.hasID:
		return unprocessable("the strategy %s needs the schema, the subject or the schema_id", c.strategy)
	case !usesRecordName && c.strategy != "" && c.strategy != "TOPIC_NAME":
		return unprocessable("subject_name_strategy must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME")
	}
	return nil
}

func (c formatChoice) subjectIn(topic string) (string, error) {
	switch {
	case c.subject != "":
		return c.subject, nil
	case c.strategy == "" || c.strategy == "TOPIC_NAME":
		return topic + "-" + c.part, nil
	}
	name := recordName(c.format, c.schema)
	switch {
	case name == "":
		return "", errorf(codeInvalidSchema, "the schema is invalid, or has no record name for %s", c.strategy)
	case c.strategy == "TOPIC_RECORD_NAME":
		return topic + "-" + name, nil
	}
	return name, nil
}

// recordName returns the full name of an Avro type or of the first Protobuf message, the title of a JSON
// schema, or else "".
func recordName(format, schema string) string {
	if format == "PROTOBUF" {
		text := schemaformat.Source{Type: schemaformat.Protobuf, Text: schema}
		parsed, err := schemaformat.Parse(text, nil /* resolve */)
		if err != nil {
			return ""
		}
		file, err := parsed.Descriptor()
		if err != nil || file.Messages().Len() == 0 {
			return ""
		}
		return string(file.Messages().Get(0).FullName())
	}
	var top struct {
		Name      string `json:"name"`
		Namespace string `json:"namespace"`
		Title     string `json:"title"`
	}
	switch err := json.Unmarshal([]byte(schema), &top); {
	case err != nil:
		return ""
	case format == "JSONSCHEMA":
		return top.Title
	case top.Name == "" || top.Namespace == "" || strings.Contains(top.Name, "."):
		return top.Name
	}
	return top.Namespace + "." + top.Name
}

// register returns the version of a schema in a subject, and adds it if necessary.
func (rq *request) register(ctx context.Context, subject string, c formatChoice) (version int, err error) {
	transport := rq.registryTransport()
	api, err := sr.NewClient(sr.URLs(registryURL), sr.HTTPClient(&http.Client{Transport: transport}))
	if err != nil {
		return 0, err
	}
	types := map[string]sr.SchemaType{"AVRO": sr.TypeAvro, "PROTOBUF": sr.TypeProtobuf, "JSONSCHEMA": sr.TypeJSON}
	schema := sr.Schema{Schema: c.schema, Type: types[c.format]}
	found, err := api.LookupSchema(ctx, subject, schema)
	if e, ok := errors.AsType[*sr.ResponseError](err); !ok || e.StatusCode != http.StatusNotFound {
		return found.Version, err
	}
	if _, err := api.RegisterSchema(ctx, subject, schema, -1 /* id */, -1 /* version */); err != nil {
		return 0, err
	}
	found, err = api.LookupSchema(ctx, subject, schema)
	return found.Version, err
}

func registryFailure(err error) *apiError {
	response, isResponse := errors.AsType[*sr.ResponseError](err)
	code := codeInvalidSchema
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		code = codeUnavailable
	case !isResponse && errors.Is(err, serde.ErrTemporary):
		code = codeUnavailable
	case !isResponse:
	case response.StatusCode == http.StatusNotFound:
		code = codeUnknownSchema
	case response.StatusCode == http.StatusForbidden:
		code = codeForbidden
	case response.StatusCode == http.StatusConflict:
		code = http.StatusConflict
	case response.StatusCode == http.StatusTooManyRequests:
		code = codeQuota
	case response.StatusCode >= http.StatusInternalServerError:
		code = codeUnavailable
	}
	return errorf(code, "%v", err)
}
