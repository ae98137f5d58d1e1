// Package webhook turns an HTTP request into a record, and checks the signatures of senders. HTTP access and
// the hooks share it.
package webhook

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	// ParsedBytesMax limits a body that an expression reads, because parsing takes up to ParsedCopies times its size.
	ParsedBytesMax = 1 << 20
	ParsedCopies   = 40

	headersMax = 50
)

// ErrTooLarge is the error for a body beyond ParsedBytesMax.
var ErrTooLarge = fmt.Errorf("an expression can read a body of at most %d bytes", ParsedBytesMax)

// Shape says how the body and the headers of a request become a record. It is safe for concurrent use.
type Shape struct {
	extractor *recordjson.Extractor // nil without expressions
	headers   []string
}

// NewShape compiles the expressions for the key and the timestamp, which may be empty. headers names those of
// the request that the record gets.
func NewShape(key, timestamp string, headers []string) (s Shape, err error) {
	if len(headers) > headersMax {
		return s, fmt.Errorf("a record can get at most %d headers", headersMax)
	}
	if i := slices.IndexFunc(headers, MayBeCredential); i >= 0 {
		return s, fmt.Errorf("the header %.100q may hold a credential, so it cannot become part of a record",
			headers[i])
	}
	// Nobody could read a compressed value without Content-Encoding.
	for _, name := range append(slices.Clip(headers), "Content-Encoding") {
		if !slices.ContainsFunc(s.headers, func(earlier string) bool { return strings.EqualFold(earlier, name) }) {
			s.headers = append(s.headers, name)
		}
	}
	if key+timestamp != "" {
		s.extractor, err = recordjson.NewExtractor(key, timestamp)
	}
	return s, err
}

// MayBeCredential also covers the headers in which senders repeat a shared secret, such as X-Gitlab-Token. A
// signature is none.
func MayBeCredential(header string) bool {
	name := strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(header))
	// These name a record or a method, and any other key may be a secret.
	for _, harmless := range []string{"idempotencykey", "eventkey", "partitionkey", "authalgo", "authversion"} {
		name = strings.TrimSuffix(name, harmless)
	}
	words := []string{"auth", "cookie", "token", "secret", "passw", "credential", "jwt", "key"}
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(name, word) })
}

// ReadsBody reports whether Record parses the body.
func (s Shape) ReadsBody() bool { return s.extractor != nil && s.extractor.ReadsValue() }

// Record returns a record whose value is the body, which must not be nil. It has no topic. An error is the
// fault of the request.
func (s Shape) Record(ctx context.Context, header http.Header, body []byte) (*kgo.Record, error) {
	r := &kgo.Record{Value: body}
	for _, name := range s.headers {
		for _, value := range header.Values(name) {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
	}
	if s.extractor == nil {
		return r, nil
	}
	if s.ReadsBody() {
		if len(body) > ParsedBytesMax {
			return nil, ErrTooLarge
		}
		r.Value = formAsJSON(header, body)
	}
	extractor := *s.extractor // its parser of times has state
	err := extractor.Extract(ctx, r)
	r.Value = body
	switch {
	case errors.Is(err, recordjson.ErrNoKey):
		return nil, fmt.Errorf(`%w; to store such a body without a key, add // "" to the expression`, err)
	case err != nil:
		return nil, err
	case !r.Timestamp.IsZero() && r.Timestamp.UnixMilli() < 0:
		return nil, errors.New("the timestamp must not be before 1970")
	}
	return r, nil
}

// formAsJSON returns an object with the first value of each field of a form, and any other body as it is.
func formAsJSON(header http.Header, body []byte) []byte {
	isForm := strings.HasPrefix(header.Get("Content-Type"), "application/x-www-form-urlencoded")
	if !isForm || !slices.Contains(body, '=') || jsontext.Value(body).IsValid() { // curl -d calls JSON a form
		return body
	}
	values, err := url.ParseQuery(string(body))
	if err != nil {
		return body
	}
	fields := map[string]string{}
	for name := range values {
		fields[name] = values.Get(name)
	}
	text, _ := json.Marshal(fields, jsontext.AllowInvalidUTF8(true)) // cannot fail for this type
	return text
}
