package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// googleResponseBytesMax is far more than a page of 1,000 objects takes.
const googleResponseBytesMax = 32 << 20

// googleService speaks the JSON API of Google Cloud Storage. Google's client would add 35 modules.
type googleService struct {
	client   *http.Client
	endpoint *url.URL
	bucket   string
	token    func(context.Context) (string, error) // empty for an emulator
	source   string                                // of the token
}

// googleObject has the fields of the API's object resource that the store uses.
type googleObject struct {
	Name    string    `json:"name"`
	Size    int64     `json:"size,string,omitzero"`
	MD5     []byte    `json:"md5Hash"`
	Updated time.Time `json:"updated,omitzero"`
}

func newGoogleService(
	clock env.Clock, client *http.Client, login *loginTransport, location Location, options Options,
) (*googleService, error) {
	emulator := os.Getenv("STORAGE_EMULATOR_HOST")
	if emulator != "" && !strings.Contains(emulator, "://") {
		emulator = "http://" + emulator
	}
	endpoint, err := parseEndpoint(cmp.Or(options.Endpoint, emulator, "storage.googleapis.com"))
	if err != nil {
		return nil, err
	}
	s := &googleService{client: client, endpoint: endpoint, bucket: location.Bucket, source: givenSource}
	s.token = func(context.Context) (string, error) { return options.Credentials.Token, nil }
	if options.Credentials.Token == "" && emulator == "" {
		s.token = newCredentialCache(clock, googleLogin{login}.fetch).get
		s.source = "Google's Application Default Credentials"
	}
	return s, nil
}

func (s *googleService) describe() serviceDescription {
	return serviceDescription{host: s.endpoint.Host, source: s.source, role: "roles/storage.objectUser"}
}

func (s *googleService) objectsPath() string { return "/b/" + url.PathEscape(s.bucket) + "/o" }

func (s *googleService) objectPath(name string) string {
	// PathEscape would keep a plus sign, which the API wants escaped.
	return s.objectsPath() + "/" + strings.ReplaceAll(url.QueryEscape(name), "+", "%20")
}

func (s *googleService) newRequest(ctx context.Context, method, path string, query url.Values) *http.Request {
	u := *s.endpoint
	u.RawPath = "/storage/v1" + path
	if query.Has("uploadType") {
		u.RawPath = "/upload" + u.RawPath
	}
	u.Path, _ = url.PathUnescape(u.RawPath) // the caller has escaped it
	u.RawQuery = query.Encode()
	return (&http.Request{Method: method, URL: &u, Header: http.Header{}}).WithContext(ctx)
}

// send returns a successful response. It blames the bucket for status 404; see blameObject.
func (s *googleService) send(request *http.Request) (*http.Response, error) {
	token, err := s.token(request.Context())
	if err != nil {
		return nil, err
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := s.client.Do(request)
	if err != nil || response.StatusCode < http.StatusMultipleChoices {
		return response, err
	}
	var body struct {
		Error struct {
			Message string
			Errors  []struct{ Reason string }
		}
	}
	_ = readJSON(response, &body) // the errors of downloads and of proxies are not JSON
	r := &rejection{status: response.StatusCode}
	r.detail = cmp.Or(body.Error.Message, http.StatusText(r.status))
	if len(body.Error.Errors) > 0 {
		r.code = body.Error.Errors[0].Reason
	}
	switch {
	case r.status == http.StatusNotFound, strings.HasPrefix(r.detail, "Invalid bucket name"):
		r.kind = ErrNoBucket
	case r.status == http.StatusPreconditionFailed && request.URL.Query().Has("ifGenerationMatch"):
		r.kind = ErrExists
	}
	return nil, r
}

// call sends a request and decodes its response into result.
func (s *googleService) call(request *http.Request, result any) error {
	response, err := s.send(request)
	if err != nil {
		return err
	}
	return readJSON(response, result)
}

func readJSON(response *http.Response, result any) error {
	defer response.Body.Close() // it was only read
	body, err := io.ReadAll(io.LimitReader(response.Body, googleResponseBytesMax))
	if err == nil && json.Unmarshal(body, result) != nil {
		return &rejection{status: response.StatusCode, detail: "not the JSON of Cloud Storage", kind: ErrEndpoint}
	}
	return err
}

// blameObject converts status 404 to ErrNotFound if the bucket exists. The API has one error code for
// both. Reading the bucket's metadata would need another permission, so a listing decides.
func (s *googleService) blameObject(ctx context.Context, name string, err error) error {
	r, ok := errors.AsType[*rejection](err)
	if !ok || r.status != http.StatusNotFound {
		return err
	}
	query := url.Values{"prefix": {name}, "maxResults": {"1"}}
	if err := s.call(s.newRequest(ctx, http.MethodGet, s.objectsPath(), query), new(struct{})); err != nil {
		return err
	}
	r.kind = ErrNotFound
	return r
}

// upload sends the metadata, which has the checksum, and the content as two parts of one request.
func (s *googleService) upload(
	ctx context.Context, name string, body *io.SectionReader, checksum []byte, mustBeNew bool,
) error {
	metadata, err := json.Marshal(googleObject{Name: name, MD5: checksum})
	if err != nil {
		return err
	}
	boundary := multipart.NewWriter(io.Discard).Boundary() // random
	head := fmt.Sprintf("--%s\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n%s\r\n"+
		"--%[1]s\r\nContent-Type: application/octet-stream\r\n\r\n", boundary, metadata)
	tail := "\r\n--" + boundary + "--\r\n"
	query := url.Values{"uploadType": {"multipart"}, "name": {name}}
	if mustBeNew {
		query.Set("ifGenerationMatch", "0")
	}
	request := s.newRequest(ctx, http.MethodPost, s.objectsPath(), query)
	request.Header.Set("Content-Type", "multipart/related; boundary="+boundary)
	request.Body = io.NopCloser(io.MultiReader(strings.NewReader(head), body, strings.NewReader(tail)))
	request.ContentLength = int64(len(head)+len(tail)) + body.Size()
	var stored googleObject
	if err := s.call(request, &stored); err != nil {
		return err
	}
	if stored.Size != body.Size() || !bytes.Equal(stored.MD5, checksum) {
		return errUnconfirmed
	}
	return nil
}

func (s *googleService) download(ctx context.Context, name string, offset, length int64) (rangeResponse, error) {
	request := s.newRequest(ctx, http.MethodGet, s.objectPath(name), url.Values{"alt": {"media"}})
	request.Header.Set("Range", formatRange(offset, length))
	response, err := s.send(request)
	if err != nil {
		return rangeResponse{}, s.blameObject(ctx, name, err)
	}
	return rangeResponse{response.Body, response.ContentLength, response.Header.Get("Content-Range")}, nil
}

func (s *googleService) size(ctx context.Context, name string) (int64, error) {
	var object googleObject
	err := s.call(s.newRequest(ctx, http.MethodGet, s.objectPath(name), nil /* query */), &object)
	return object.Size, s.blameObject(ctx, name, err)
}

func (s *googleService) remove(ctx context.Context, name string) error {
	response, err := s.send(s.newRequest(ctx, http.MethodDelete, s.objectPath(name), nil /* query */))
	if err != nil {
		return s.blameObject(ctx, name, err)
	}
	return response.Body.Close()
}

// copy may need several requests for a large object.
func (s *googleService) copy(ctx context.Context, from, to string) error {
	path := s.objectPath(from) + "/rewriteTo" + s.objectPath(to)
	query := url.Values{}
	for {
		var progress struct {
			Done         bool
			RewriteToken string
		}
		err := s.call(s.newRequest(ctx, http.MethodPost, path, query), &progress)
		if err != nil || progress.Done {
			return s.blameObject(ctx, from, err)
		}
		if progress.RewriteToken == "" {
			return errUnconfirmed
		}
		query.Set("rewriteToken", progress.RewriteToken)
	}
}

func (s *googleService) list(
	ctx context.Context, prefix string, recursive bool, token string,
) (page []Object, next string, err error) {
	query := url.Values{
		"prefix":     {prefix},
		"maxResults": {"1000"},
		"fields":     {"items(name,size,updated),prefixes,nextPageToken"},
	}
	if token != "" {
		query.Set("pageToken", token)
	}
	if !recursive {
		query.Set("delimiter", "/")
	}
	var listing struct {
		Items         []googleObject
		Prefixes      []string
		NextPageToken string
	}
	if err := s.call(s.newRequest(ctx, http.MethodGet, s.objectsPath(), query), &listing); err != nil {
		return nil, "", err
	}
	for _, item := range listing.Items {
		page = append(page, Object{Key: item.Name, Size: item.Size, Modified: item.Updated})
	}
	for _, folder := range listing.Prefixes {
		page = append(page, Object{Key: folder})
	}
	return page, listing.NextPageToken, nil
}
