// Package registry connects serdes to a schema registry with Confluent's REST API. The serdes are in
// the subpackages avro, protobuf and jsonschema, so that a program links only the formats it uses:
//
//	client, err := registry.NewClient(registry.Config{URLs: []string{"https://registry:8081"}})
//	orders, err := avro.Serde[Order](client, orderSchema)
//	streams.Source(b, "orders", serde.String, orders)
//
// They write Confluent's wire format: a zero byte, the schema ID as four big-endian bytes, and the
// payload. They also read records whose schema is identified in the header __key_schema_id or
// __value_schema_id. A serde contacts the registry when it first writes to a topic or first reads
// a schema ID, and caches the response. If the registry is unavailable or rejects the credentials,
// the error wraps [serde.ErrTemporary].
//
// [Union] combines the serdes of several record types that share a topic.
//
// The subject depends on the topic, so a serde must be bound before use. The streams library does
// that. With another Kafka client, call [serde.Bind].
//
// The keys of state stores have no schema ID, because a new ID would hide all existing rows. For the
// same reason, the keys of a repartition topic keep the first ID that they were written with.
package registry

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
)

// Config describes how to reach a registry. Only URLs is required.
type Config struct {
	// URLs are the base URLs of the registry's servers, such as "https://registry:8081". A request
	// goes to the first that can be reached.
	URLs []string
	// Username and Password enable HTTP basic authentication.
	Username, Password string
	// Token returns a bearer token. It is called for each request, and may be called concurrently.
	Token func(context.Context) (string, error)
	// TLS sets the trusted roots and the client certificate. By default, the system's roots are used.
	TLS *tls.Config
	// Transport sends the requests instead of the default transport. TLS must then be nil.
	Transport http.RoundTripper
	// Context is the schema context that holds the subjects. Empty means the default context.
	Context string
	// Timeout limits each request. The default is 5 seconds.
	Timeout time.Duration
}

// Client is a connection to a registry. It is safe for concurrent use, and serdes can share it.
type Client struct {
	api               *sr.Client
	schemas           cache[schemaID, version]
	references        cache[subjectVersion, sr.Schema] // the schemas that other schemas refer to
	referenceVersions cache[resolvedReference, int]    // the version numbers of the application's references
}

// NewClient checks c and returns a client. It does not contact the registry.
func NewClient(c Config) (*Client, error) {
	if len(c.URLs) == 0 {
		return nil, errors.New("invalid schema registry config: URLs is empty")
	}
	for i, text := range c.URLs {
		u, err := url.Parse(text)
		isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
		if !isHTTP || u.Host == "" {
			return nil, fmt.Errorf("invalid schema registry config: URLs[%d] must look like https://host:8081", i)
		}
	}
	opts := []sr.ClientOpt{
		sr.URLs(c.URLs...),
		sr.UserAgent("moldau-streams"),
		sr.DefaultSchemaContext(c.Context),
		sr.HTTPClient(&http.Client{Transport: c.Transport, Timeout: cmp.Or(c.Timeout, 5*time.Second)}),
		sr.DialTLSConfig(c.TLS),
	}
	if c.Username != "" {
		opts = append(opts, sr.BasicAuth(c.Username, c.Password))
	}
	if c.Token != nil {
		opts = append(opts, sr.PreReq(func(r *http.Request) error {
			token, err := c.Token(r.Context())
			r.Header.Set("Authorization", "Bearer "+token)
			return err
		}))
	}
	api, err := sr.NewClient(opts...)
	if err != nil {
		return nil, fmt.Errorf("invalid schema registry config: %w", err)
	}
	client := &Client{api: api}
	// Unlike a schema ID, a version number is used again after its subject is permanently deleted.
	client.references.maxAge = referenceMaxAge
	client.referenceVersions.maxAge = referenceMaxAge
	return client, nil
}

// version is a schema in a subject.
type version struct {
	id     int
	schema Schema
	kind   sr.SchemaType // set only if the schema was fetched
}

// resolveID returns the ID of s in subject. how says whether to register s or only look it up, and
// whether the registry normalizes it.
func (c *Client) resolveID(ctx context.Context, subject string, s Schema, how resolution) (int, error) {
	if how.normalize {
		ctx = sr.WithParams(ctx, sr.Normalize)
	}
	request, err := c.newRequest(ctx, s, how)
	if err != nil {
		return 0, err
	}
	if how.register {
		return c.register(ctx, subject, request)
	}
	found, err := c.lookUp(ctx, subject, request)
	return found.ID, err
}

func (c *Client) register(ctx context.Context, subject string, s sr.Schema) (int, error) {
	id, err := c.api.RegisterSchema(ctx, subject, s, -1 /* id */, -1 /* version */)
	return id, requestError(err, "register the schema in subject %s", subject)
}

func (c *Client) lookUp(ctx context.Context, subject string, s sr.Schema) (sr.SubjectSchema, error) {
	found, err := c.api.LookupSchema(ctx, subject, s)
	return found, requestError(err, "look up the schema in subject %s", subject)
}

// latestVersion is the version number that stands for the latest one.
const latestVersion = -1

func (c *Client) version(ctx context.Context, subject string, number int) (version, error) {
	found, err := c.api.SchemaByVersion(ctx, subject, number)
	if err != nil {
		return version{}, requestError(err, "get a schema of subject %s", subject)
	}
	schema, err := c.withReferences(ctx, found.Schema)
	return version{found.ID, schema, found.Type}, err
}

func (c *Client) firstVersion(ctx context.Context, subject string) (version, error) {
	numbers, err := c.api.SubjectVersions(ctx, subject)
	if err == nil && len(numbers) == 0 {
		err = errors.New("the list is empty")
	}
	if err != nil {
		return version{}, requestError(err, "list the versions of subject %s", subject)
	}
	return c.version(ctx, subject, slices.Min(numbers))
}

// schemaByID returns the schema that a record refers to.
func (c *Client) schemaByID(ctx context.Context, id schemaID) (*version, error) {
	return c.schemas.get(id, func() (*version, error) { return c.fetchByID(ctx, id, "" /* subject */) })
}

// fetchByID fetches a schema. A schema context is a namespace with its own IDs, so one ID can mean
// several schemas. The registry prefers the context in which subject has the schema. The result's
// id is 0 for a GUID. Callers keep the schemaID instead.
func (c *Client) fetchByID(ctx context.Context, id schemaID, subject string) (_ *version, err error) {
	var found sr.SubjectSchema
	if id.isGUID {
		found, err = c.api.SchemaByGUID(ctx, id.String())
	} else {
		found.Schema, err = c.api.SchemaByID(sr.WithParams(ctx, sr.Subject(subject)), int(id.number))
	}
	if err != nil {
		return nil, requestError(err, "get schema %v", id)
	}
	schema, err := c.withReferences(ctx, found.Schema)
	return &version{int(id.number), schema, found.Type}, err
}

// isAbsentOrForbidden reports whether the registry has said that what a request names is absent or
// forbidden.
func isAbsentOrForbidden(err error) bool {
	response, ok := errors.AsType[*sr.ResponseError](err)
	return ok && (response.StatusCode == http.StatusNotFound || response.StatusCode == http.StatusForbidden)
}

// requestError describes a failed request, or returns nil. The error is temporary unless the registry
// has rejected the schema or ID itself. Wrong credentials or a wrong URL are not a record's fault,
// so they must not cause records to be skipped.
func requestError(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	action := "schema registry: " + fmt.Sprintf(format, args...)
	response, ok := errors.AsType[*sr.ResponseError](err)
	if !ok {
		return fmt.Errorf("%s: %w: %w", action, serde.ErrTemporary, err)
	}
	switch status := response.StatusCode; {
	case status == http.StatusNotFound && response.ErrorCode/100 == status, // the registry's own codes are 404xx
		status == http.StatusBadRequest, status == http.StatusConflict, status == http.StatusUnprocessableEntity:
		return fmt.Errorf("%s: HTTP %d: %w", action, status, err)
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return fmt.Errorf("%s: HTTP %d: %w", action, status, accessError{err})
	case response.ErrorCode != 0: // a registry has answered, so the URL is not the cause
		return fmt.Errorf("%s: %w: HTTP %d: %w", action, serde.ErrTemporary, status, err)
	default:
		return fmt.Errorf("%s: %w: HTTP %d from %s: %w", action, serde.ErrTemporary, status, response.URL, err)
	}
}

// accessError is a wrong login or a missing permission. It matches serde.ErrTemporary so that no record is
// skipped, but its text does not say so, because waiting will not help.
type accessError struct{ error }

func (e accessError) Unwrap() error { return e.error }

func (accessError) Is(target error) bool { return target == serde.ErrTemporary }
