package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/schemaformat"
	"github.com/moldau/moldau/streams/serde/registry"
)

// schemaAccess is the way to a schema registry with one set of credentials.
type schemaAccess struct {
	schemas  recordjson.Schemas // decodes and encodes records
	subjects *sr.Client         // browses and changes subjects
}

func newSchemaAccess(c registry.Config) (*schemaAccess, error) {
	codecs, err := recordjson.NewSchemas(c)
	if err != nil {
		return nil, err
	}
	options := []sr.ClientOpt{sr.URLs(c.URLs...), sr.HTTPClient(&http.Client{Transport: c.Transport})}
	if c.Username != "" {
		options = append(options, sr.BasicAuth(c.Username, c.Password))
	}
	subjects, err := sr.NewClient(options...)
	return &schemaAccess{codecs, subjects}, err
}

// connectRegistry gives a session the registry that the config names, or else the broker's own with
// the permissions of its user.
func (c *Console) connectRegistry(s *session, l *login) (err error) {
	access := c.external
	if access == nil {
		transport := c.opt.Registry("User:"+cmp.Or(l.user, "ANONYMOUS"), l.groups, l.host)
		if transport == nil { // this broker serves no registry
			return nil
		}
		// The transport calls the registry within the process, so the host is a placeholder.
		access, err = newSchemaAccess(registry.Config{URLs: []string{"http://registry"}, Transport: transport})
		if err != nil {
			return err
		}
	}
	// Decoding takes the broker's memory, so the users take turns at large records.
	s.schemas = recordjson.LimitSchemas(access.schemas, c.largeDecodes, s.user)
	// Another registry sees the console's credentials, so nothing would limit what a user browses.
	if c.external == nil || !c.requiresLogin() {
		s.subjects = access.subjects
	}
	return nil
}

// noSubjectsError says why s.subjects is nil.
func (s *session) noSubjectsError() error {
	reason := "this broker serves no schema registry; enable it with moldau.schema.registry.listener"
	if s.schemas != nil {
		reason = "the console does not browse the registry of moldau.console.schema.registry.url, " +
			"because that would not check your permissions"
	}
	return statusError{http.StatusNotFound, errors.New(reason)}
}

// registryError passes the HTTP status of a registry's error on to the browser. The exception is
// 401, which the browser would take for the end of its own login.
func registryError(err error) error {
	response, ok := errors.AsType[*sr.ResponseError](err)
	if !ok || response.StatusCode == http.StatusUnauthorized || errors.Is(err, admin.ErrUnknownOutcome) {
		return err
	}
	return statusError{response.StatusCode, err}
}

// subjectSummary describes the latest version of a subject. It may have only the name.
type subjectSummary struct {
	Name    string `json:"name"`
	Type    string `json:"type,omitempty"`
	Version int    `json:"version,omitempty"`
	ID      int    `json:"id,omitempty"`
}

// describedSubjectsMax limits the list for which all schemas are fetched.
const describedSubjectsMax = 2000

func (c *Console) listSubjects(s *session, r *http.Request) (any, error) {
	if s.subjects == nil {
		return nil, s.noSubjectsError()
	}
	// Fetching all schemas is costly, so it counts against the limit of concurrent scans.
	release, err := acquire(r.Context(), c.scans, s.user)
	if err != nil {
		return nil, err
	}
	defer release()
	names, err := s.subjects.Subjects(r.Context())
	if err != nil {
		return nil, registryError(err)
	}
	described := map[string]subjectSummary{}
	if len(names) <= describedSubjectsMax {
		latest, _ := s.subjects.AllSchemas(sr.WithParams(r.Context(), sr.LatestOnly)) // the names are enough
		for _, v := range latest {
			described[v.Subject] = subjectSummary{Name: v.Subject, Type: v.Type.String(), Version: v.Version, ID: v.ID}
		}
	}
	list := []subjectSummary{}
	for _, name := range slices.Sorted(slices.Values(names)) {
		list = append(list, cmp.Or(described[name], subjectSummary{Name: name}))
	}
	return list, nil
}

type subjectPage struct {
	Name          string         `json:"name"`
	Versions      []int32        `json:"versions"`
	Compatibility string         `json:"compatibility"` // empty if it cannot be read
	Shown         *schemaVersion `json:"shown"`
	Diff          string         `json:"diff"` // unified, from the compared version to the shown one
}

type schemaVersion struct {
	Version    int32                    `json:"version"`
	ID         int32                    `json:"id"`
	Type       schemaformat.Type        `json:"type"`
	Text       string                   `json:"text"` // on several lines
	References []schemaformat.Reference `json:"references"`
}

// withReferences returns the text below a line for each reference, because two versions may differ
// in nothing but their references.
func (v *schemaVersion) withReferences() string {
	var lines strings.Builder
	for _, r := range v.References {
		fmt.Fprintf(&lines, "// %s: version %d of %s\n", r.Name, r.Version, r.Subject)
	}
	return lines.String() + v.Text
}

// describeSubject takes a subject's name or the id of one of its schemas, and optionally a version and
// another one to compare it with.
func describeSubject(s *session, r *http.Request) (any, error) {
	if s.subjects == nil {
		return nil, s.noSubjectsError()
	}
	ctx := r.Context()
	page := subjectPage{Name: r.FormValue("name")}
	version := r.FormValue("version")
	if id := r.FormValue("id"); id != "" {
		found, err := findSchema(ctx, s.subjects, id, page.Name)
		if err != nil {
			return nil, err
		}
		page.Name = found.Subject
		version = strconv.Itoa(found.Version)
	}
	var err error
	page.Versions, err = schemas.NewClient(s.subjects).VersionNumbers(ctx, page.Name, false /* withDeleted */)
	if err != nil {
		return nil, registryError(err)
	}
	const latest = "-1"
	if page.Shown, err = fetchVersion(ctx, s.subjects, page.Name, cmp.Or(version, latest)); err != nil {
		return nil, err
	}
	if compared := r.FormValue("compare"); compared != "" {
		old, err := fetchVersion(ctx, s.subjects, page.Name, compared)
		if err != nil {
			return nil, err
		}
		page.Diff = schemaformat.Diff("old", old.withReferences(), "new", page.Shown.withReferences())
	}
	for _, result := range s.subjects.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), page.Name) {
		if result.Err == nil {
			page.Compatibility = result.Level.String()
		}
	}
	return page, nil
}

// findSchema returns a version that has a schema, if possible in the preferred subject.
func findSchema(ctx context.Context, cl *sr.Client, id, preferred string) (sr.SubjectVersion, error) {
	number, err := strconv.Atoi(id)
	if err != nil {
		return sr.SubjectVersion{}, invalidf("invalid schema ID %.40q", id)
	}
	// The subject selects the registry's schema context, each of which has IDs of its own.
	versions, err := cl.SchemaVersionsByID(sr.WithParams(ctx, sr.Subject(preferred)), number)
	if err != nil {
		return sr.SubjectVersion{}, registryError(err)
	}
	if len(versions) == 0 {
		return sr.SubjectVersion{}, invalidf("schema %d is in no subject any more", number)
	}
	at := slices.IndexFunc(versions, func(v sr.SubjectVersion) bool { return v.Subject == preferred })
	if at < 0 {
		return versions[0], nil
	}
	return versions[at], nil
}

func fetchVersion(ctx context.Context, cl *sr.Client, subject, version string) (*schemaVersion, error) {
	number, err := strconv.ParseInt(version, 10, 32)
	if err != nil {
		return nil, invalidf("invalid version %.40q", version)
	}
	found, err := schemas.NewClient(cl).Version(ctx, subject, int32(number))
	if err != nil {
		return nil, registryError(err)
	}
	return &schemaVersion{
		Version:    found.Number,
		ID:         found.ID,
		Type:       found.Language(),
		Text:       schemaformat.Indent(found.Language(), found.Text),
		References: found.References,
	}, nil
}

type newSchema struct {
	Name       string
	Type       schemaformat.Type
	Text       string
	References []schemaformat.Reference
}

func registerSchema(ctx context.Context, s *session, req newSchema) (any, error) {
	if s.subjects == nil {
		return nil, s.noSubjectsError()
	}
	schema := schemas.Schema{Text: req.Text, Type: req.Type, References: req.References}
	client := schemas.NewClient(s.subjects)
	version, isNew, err := client.RegisterAndCompare(ctx, req.Name, schema, false /* normalize */)
	return map[string]any{"id": version.ID, "version": version.Number, "isNew": isNew}, registryError(err)
}

type compatibilityChange struct {
	Name  string
	Level string
}

func setCompatibility(ctx context.Context, s *session, req compatibilityChange) (any, error) {
	if s.subjects == nil {
		return nil, s.noSubjectsError()
	}
	if req.Name == "" { // the request would change the default of the registry
		return nil, invalidf("the subject must not be empty")
	}
	change := schemas.Settings{Level: req.Level}
	return nil, registryError(schemas.NewClient(s.subjects).ChangeSettings(ctx, req.Name, change, false /* force */))
}

// deleteSubject deletes softly, so that existing records can still be decoded.
func deleteSubject(ctx context.Context, s *session, req named) (any, error) {
	if s.subjects == nil {
		return nil, s.noSubjectsError()
	}
	_, err := schemas.NewClient(s.subjects).Delete(ctx, req.Name, 0 /* all versions */, false /* permanent */)
	return nil, registryError(err)
}
