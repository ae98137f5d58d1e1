// Package schemas administers a schema registry through Confluent's REST API, and copies one
// registry into another.
package schemas

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/schemaformat"
)

// A Schema is the content of a version.
type Schema struct {
	Type       schemaformat.Type        `json:"schemaType,omitempty"` // empty means Avro
	Text       string                   `json:"schema"`
	References []schemaformat.Reference `json:"references,omitempty"`
	Metadata   json.RawMessage          `json:"metadata,omitempty"`
	RuleSet    json.RawMessage          `json:"ruleSet,omitempty"`
}

// Language returns the type of the schema, which older registries omit for Avro.
func (s Schema) Language() schemaformat.Type { return cmp.Or(s.Type, schemaformat.Avro) }

// A Version is a schema in a subject. A subject outside the default context starts with ":.name:".
type Version struct {
	Subject string `json:"subject,omitempty"`
	Number  int32  `json:"version,omitempty"`
	ID      int32  `json:"id"`
	GUID    string `json:"guid,omitempty"`
	Deleted bool   `json:"deleted"` // soft-deleted: hidden from lists, but still readable by ID
	Schema
}

// Latest stands for the highest version of a subject that is not deleted.
const Latest = -1

// A Client sends requests to one registry. An error that the registry returns is a *sr.ResponseError.
type Client struct{ api *sr.Client }

// NewClient wraps a connection.
func NewClient(api *sr.Client) *Client { return &Client{api} }

// do sends a request whose path may have a query.
func (c *Client) do(ctx context.Context, method, path string, body, into any) error {
	path, query, _ := strings.Cut(path, "?")
	params, err := url.ParseQuery(query)
	if err != nil {
		return err
	}
	return c.api.Do(sr.WithParams(ctx, sr.RawParams(params)), method, path, body, into)
}

// change is do for a request that changes the registry. Its error wraps admin.ErrUnknownOutcome unless the registry
// has refused the request, or was not reached. A registry that cannot commit a change in time responds with 5xx.
func (c *Client) change(ctx context.Context, method, path string, body, into any) error {
	var hasConnected atomic.Bool // to one of the URLs, which are tried in turn
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hasConnected.Store(true) }}
	err := c.do(httptrace.WithClientTrace(ctx, trace), method, path, body, into)
	isUnanswered := err != nil && statusOf(err) == 0 && hasConnected.Load()
	if isUnanswered || IsUnavailable(err) {
		return admin.Doubt(&admin.Error{Message: err.Error(), Err: err})
	}
	return err
}

func (c *Client) get(ctx context.Context, path string, into any) error {
	return c.do(ctx, http.MethodGet, path, nil, into)
}

// pathSegment returns a subject as the next part of a path, or "" for the scope of the whole
// registry.
func pathSegment(subject string) string {
	switch subject {
	case "":
		return ""
	case ".", "..": // unescaped, they would be taken for relative paths
		return "/" + strings.Repeat("%2E", len(subject))
	}
	return "/" + url.PathEscape(subject)
}

func versionsPath(subject string) string { return "/subjects" + pathSegment(subject) + "/versions" }

func versionPath(subject string, number int32) string {
	if number == Latest {
		return versionsPath(subject) + "/latest"
	}
	return versionsPath(subject) + "/" + strconv.Itoa(int(number))
}

// statusOf returns the HTTP status in an error, or 0.
func statusOf(err error) int {
	if rejection, ok := errors.AsType[*sr.ResponseError](err); ok {
		return rejection.StatusCode
	}
	return 0
}

// IsNotFound reports whether the registry has answered that it lacks the subject or version.
func IsNotFound(err error) bool { return statusOf(err) == http.StatusNotFound }

// IsUnavailable reports whether the registry has failed for a reason of its own.
func IsUnavailable(err error) bool { return statusOf(err) >= http.StatusInternalServerError }

func hasCode(err error, code int) bool {
	rejection, ok := errors.AsType[*sr.ResponseError](err)
	return ok && rejection.ErrorCode == code
}

// The error codes of the REST API that are handled here.
const (
	codeSubjectNotFound    = 40401
	codeSubjectSoftDeleted = 40404
	codeVersionSoftDeleted = 40406
	codeInvalidSchema      = 42201
	codeNotPermitted       = 42205
)

// getAllByKey reads a list page by page, because a registry may cut it off without saying so. It
// ends at the first page without a new key, which also suits a registry that ignores the paging
// parameters.
func getAllByKey[T any, K comparable](
	ctx context.Context, c *Client, pathAndQuery string, key func(T) K,
) ([]T, error) {
	all := []T{}
	isKnown := make(map[K]bool)
	for offset := 0; ; {
		var page []T
		if err := c.get(ctx, fmt.Sprintf("%s&offset=%d&limit=1000", pathAndQuery, offset), &page); err != nil {
			return nil, err
		}
		offset += len(page)
		before := len(all)
		for _, item := range page {
			if !isKnown[key(item)] {
				isKnown[key(item)] = true
				all = append(all, item)
			}
		}
		if len(all) == before {
			return all, nil
		}
	}
}

// getAll is getAllByKey for items that are their own keys.
func getAll[T comparable](ctx context.Context, c *Client, pathAndQuery string) ([]T, error) {
	return getAllByKey(ctx, c, pathAndQuery, func(item T) T { return item })
}

// List returns the versions of the subjects that start with prefix, in all contexts unless the prefix
// names one.
func (c *Client) List(ctx context.Context, prefix string, latestOnly, withDeleted bool) ([]Version, error) {
	if !strings.HasPrefix(prefix, ":.") {
		prefix = ":*:" + prefix // all contexts
	}
	path := fmt.Sprintf("/schemas?subjectPrefix=%s&latestOnly=%t&deleted=%t",
		url.QueryEscape(prefix), latestOnly, withDeleted)
	return getAllByKey(ctx, c, path, Version.key)
}

// VersionNumbers returns the numbers of a subject's versions in ascending order.
func (c *Client) VersionNumbers(ctx context.Context, subject string, withDeleted bool) ([]int32, error) {
	return getAll[int32](ctx, c, fmt.Sprintf("%s?deleted=%t", versionsPath(subject), withDeleted))
}

// Version returns a version of a subject. One that is given by its number may be soft-deleted.
func (c *Client) Version(ctx context.Context, subject string, number int32) (v Version, err error) {
	err = c.get(ctx, fmt.Sprintf("%s?deleted=%t", versionPath(subject, number), number != Latest), &v)
	return v, err
}

// VersionByID returns the schema with an ID. A registry may leave out its subject and version.
func (c *Client) VersionByID(ctx context.Context, id int32) (Version, error) {
	v := Version{ID: id}
	err := c.get(ctx, fmt.Sprintf("/schemas/ids/%d", id), &v)
	return v, err
}

// A Verdict says whether a subject would accept a schema.
type Verdict struct {
	IsCompatible bool     `json:"compatible"`
	Messages     []string `json:"messages"`
	// NotCompared says why a compatible schema was compared with no version. It is empty otherwise.
	NotCompared string `json:"notCompared,omitempty"`
	// RejectingMode is the subject's mode if that admits no new version, and the schema would be one.
	RejectingMode string `json:"rejectingMode,omitempty"`
}

// IsAccepted reports whether registering the schema would succeed.
func (v Verdict) IsAccepted() bool { return v.IsCompatible && v.RejectingMode == "" }

// Check applies the subject's compatibility level and mode to a schema, as registering it would. A user who
// may check a schema need not be allowed to read the settings, and then gets the verdict of the level alone.
func (c *Client) Check(ctx context.Context, subject string, s Schema, normalize bool) (v Verdict, err error) {
	query := fmt.Sprintf("?normalize=%t", normalize)
	var response struct {
		IsCompatible bool     `json:"is_compatible"`
		Messages     []string `json:"messages"`
	}
	err = c.do(ctx, http.MethodPost, "/compatibility"+versionsPath(subject)+query+"&verbose=true", s, &response)
	v = Verdict{IsCompatible: response.IsCompatible, Messages: response.Messages}
	if err != nil || !v.IsCompatible {
		return v, err
	}
	settings, err := c.Settings(ctx, subject)
	if err != nil && statusOf(err) != http.StatusForbidden && !isAbsent(err) { // absent: not set, or no such endpoint
		return v, err
	}
	switch {
	case c.IsNew(ctx, subject):
		v.NotCompared = "the subject is new"
	case settings.Level == "NONE":
		v.NotCompared = "the compatibility level is NONE"
	}
	// Only IMPORT, READONLY and READONLY_OVERRIDE reject a new version.
	if settings.Mode != importMode && !strings.HasPrefix(settings.Mode, readOnlyMode) {
		return v, nil
	}
	// In any mode, registering a version that the subject has returns its ID.
	// This request looks the schema up without registering it.
	err = c.do(ctx, http.MethodPost, "/subjects"+pathSegment(subject)+query, s, new(any))
	if statusOf(err) == http.StatusNotFound {
		v.RejectingMode = settings.Mode
		v.Messages = append(v.Messages, fmt.Sprintf("the mode %s allows no new version", settings.Mode))
		return v, nil
	}
	return v, err
}

// Register adds a schema to a subject unless it is there, and returns its version.
func (c *Client) Register(ctx context.Context, subject string, s Schema, normalize bool) (Version, error) {
	v := Version{Subject: subject}
	query := fmt.Sprintf("?normalize=%t", normalize)
	err := c.change(ctx, http.MethodPost, versionsPath(subject)+query, s, &v)
	if err == nil && v.Number == 0 { // older registries return only the ID
		err = c.do(ctx, http.MethodPost, "/subjects"+pathSegment(subject)+query, s, &v)
	}
	return v, err
}

// RegisterAndCompare is Register that also reports whether the schema is new to the subject. It is taken for new if
// the user may not read the subject.
func (c *Client) RegisterAndCompare(
	ctx context.Context, subject string, s Schema, normalize bool,
) (v Version, isNew bool, err error) {
	existing, err := c.Find(ctx, subject, s)
	if status := statusOf(err); err != nil && (status == 0 || status == http.StatusServiceUnavailable) {
		return v, false, err // Register would wait as long again, and leave the outcome unknown
	}
	v, err = c.Register(ctx, subject, s, normalize)
	return v, existing == nil, err
}

// Find returns the version of a subject that has a schema, or nil. The registry decides what is equal.
func (c *Client) Find(ctx context.Context, subject string, s Schema) (*Version, error) {
	var v Version
	err := c.do(ctx, http.MethodPost, "/subjects"+pathSegment(subject), s, &v)
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &v, nil
}

// Delete deletes one version, or all if number is 0, and returns the numbers. A permanent deletion
// includes the soft one that has to precede it.
func (c *Client) Delete(ctx context.Context, subject string, number int32, permanent bool) ([]int32, error) {
	var numbers []int32
	path := "/subjects" + pathSegment(subject)
	var into any = &numbers
	if number != 0 {
		numbers = []int32{number}
		path = versionPath(subject, number)
		into = &numbers[0]
	}
	err := c.change(ctx, http.MethodDelete, path, nil, into)
	wasDeleted := hasCode(err, codeSubjectSoftDeleted) || hasCode(err, codeVersionSoftDeleted)
	if wasDeleted && !permanent {
		return nil, &admin.Error{
			Message: describeDeleted(subject, number) + " is already soft-deleted",
			Hint:    "to delete it for good, add --permanent",
			Err:     err,
		}
	}
	if !permanent || (err != nil && !wasDeleted) {
		return numbers, err
	}
	if number == Latest {
		path = versionPath(subject, numbers[0]) // "latest" now means another version
	}
	err = c.change(ctx, http.MethodDelete, path+"?permanent=true", nil, into)
	return numbers, err
}

func describeDeleted(subject string, number int32) string {
	if number > 0 {
		return fmt.Sprintf("version %d of subject %q", number, subject)
	}
	return fmt.Sprintf("subject %q", subject)
}
