package registry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
)

// Schema is the text of a schema, with the schemas that it refers to. Several references may lead
// to one schema, so the number of paths can be exponential. Use AllReferences instead of recursion.
type Schema struct {
	Text       string
	References []Reference
}

// Reference is a schema that another one uses, and that has a subject of its own.
type Reference struct {
	// Name is what the referring schema calls it: the full name of an Avro type, the path of a
	// Protobuf import, or the target of a $ref in JSON Schema.
	Name string
	// Subject is where the schema is registered. The default is Name.
	Subject string
	Schema
}

// referenceID is equal for copies of one Reference.
type referenceID struct {
	name, subject, text string
	references          *Reference // the first one, or nil
}

func (r Reference) id() referenceID {
	id := referenceID{name: r.Name, subject: r.subject(), text: r.Text}
	if len(r.References) > 0 {
		id.references = &r.References[0]
	}
	return id
}

func (r Reference) subject() string { return cmp.Or(r.Subject, r.Name) }

// AllReferences returns the schemas that s refers to, directly or not. Each appears once, after
// those that it refers to.
func (s Schema) AllReferences() (all []Reference) {
	seen := make(map[referenceID]bool)
	var visit func(Schema)
	visit = func(s Schema) {
		for _, r := range s.References {
			if !seen[r.id()] {
				seen[r.id()] = true
				visit(r.Schema)
				all = append(all, r)
			}
		}
	}
	visit(s)
	return all
}

const (
	// referenceMaxAge is how long a client caches a referenced schema and its version. It is short,
	// because the version numbers of a subject start again after its permanent deletion.
	referenceMaxAge = time.Minute
	// maxReferences limits the schemas that one schema refers to, directly or not.
	maxReferences = 10_000
)

// subjectVersion identifies a referenced schema.
type subjectVersion struct {
	subject string
	number  int
}

// withReferences fetches the schemas that s refers to. It omits a reference that closes a cycle.
func (c *Client) withReferences(ctx context.Context, s sr.Schema) (Schema, error) {
	return c.addReferences(ctx, s, make(map[subjectVersion]*Schema))
}

// addReferences implements withReferences. visited has the schemas that it has reached, with nil
// for those that are not complete yet.
func (c *Client) addReferences(ctx context.Context, s sr.Schema, visited map[subjectVersion]*Schema) (Schema, error) {
	schema := Schema{Text: s.Schema}
	for _, r := range s.References {
		v := subjectVersion{r.Subject, r.Version}
		if _, ok := visited[v]; !ok {
			if len(visited) == maxReferences {
				return schema, fmt.Errorf("the schema has more than %d references", maxReferences)
			}
			visited[v] = nil
			found, err := c.fetchReference(ctx, v)
			if err != nil {
				return schema, err
			}
			complete, err := c.addReferences(ctx, *found, visited)
			if err != nil {
				return schema, err
			}
			visited[v] = &complete
		}
		if referenced := visited[v]; referenced != nil {
			schema.References = append(schema.References, Reference{r.Name, r.Subject, *referenced})
		}
	}
	return schema, nil
}

func (c *Client) fetchReference(ctx context.Context, v subjectVersion) (*sr.Schema, error) {
	return c.references.get(v, func() (*sr.Schema, error) {
		found, err := c.api.SchemaByVersion(sr.WithParams(ctx, sr.ShowDeleted), v.subject, v.number)
		return &found.Schema, requestError(err, "get version %d of the referenced subject %s", v.number, v.subject)
	})
}

// resolution says how to find the ID or version of a schema of the application.
type resolution struct {
	kind      sr.SchemaType
	register  bool // register the schema unless it exists
	normalize bool // the registry normalizes the schema; the requests get this from their context
}

// resolvedReference is the key under which a client caches the version of a reference.
type resolvedReference struct {
	resolution
	subject, text string
	references    string // with their versions
}

// newRequest returns s with the version of each reference.
func (c *Client) newRequest(ctx context.Context, s Schema, how resolution) (sr.Schema, error) {
	versions := make(map[referenceID]int)
	requestFor := func(s Schema) sr.Schema {
		request := sr.Schema{Schema: s.Text, Type: how.kind}
		for _, r := range s.References {
			reference := sr.SchemaReference{Name: r.Name, Subject: r.subject(), Version: versions[r.id()]}
			request.References = append(request.References, reference)
		}
		return request
	}
	for _, r := range s.AllReferences() {
		number, err := c.resolveReference(ctx, r.subject(), requestFor(r.Schema), how)
		if err != nil {
			return sr.Schema{}, err
		}
		versions[r.id()] = *number
	}
	return requestFor(s), nil
}

// resolveReference returns the version number of s in subject.
func (c *Client) resolveReference(ctx context.Context, subject string, s sr.Schema, how resolution) (*int, error) {
	key := resolvedReference{how, subject, s.Schema, fmt.Sprintf("%#v", s.References)}
	return c.referenceVersions.get(key, func() (*int, error) {
		if how.register {
			if _, err := c.register(ctx, subject, s); err != nil {
				return nil, err
			}
		}
		found, err := c.lookUp(ctx, subject, s) // the response to a registration has no version
		return &found.Version, err
	})
}
