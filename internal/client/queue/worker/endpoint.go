package worker

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	// metadataBytesMax limits the key and the headers of a record in a request. Servers often refuse 8 KiB.
	metadataBytesMax = 4 << 10
	// idempotencyKeyBytesMax is the limit of Stripe and others.
	idempotencyKeyBytesMax = 255
)

// SkipDeletions is the Endpoint.OnDelete that sends nothing.
const SkipDeletions = "skip"

// Endpoint says which request is sent for a record.
type Endpoint struct {
	Address  *Address
	Method   string
	OnDelete string      // the method for a tombstone, or SkipDeletions
	Header   http.Header // for each request; it replaces the defaults
	// IdempotencyKey has the parts of that key, or none for one from the position of the record.
	IdempotencyKey recordjson.Expressions
	DoneStatuses   []int                     // besides 2xx
	PerSecond      float64                   // the requests of all workers of the queue; 0 for no limit
	OAuth          *clientcredentials.Config // may be nil
}

// Skips reports whether no request is sent for a record.
func (e *Endpoint) Skips(r *kgo.Record) bool { return r.Value == nil && e.OnDelete == SkipDeletions }

// NewRequest escapes all that comes from the record, which therefore cannot add a header. It adds no token.
func (e *Endpoint) NewRequest(ctx context.Context, r *kgo.Record, attempt int) (*http.Request, error) {
	var decoded recordjson.Record
	if e.Address.fixed == nil || !e.IdempotencyKey.IsEmpty() {
		decoded = new(recordjson.Decoder).Skim(ctx, r)
	}
	u, err := e.Address.resolve(ctx, decoded)
	if err != nil && r.Value == nil {
		return nil, fmt.Errorf("%w, which is a deletion and has only a key; use .key, or skip deletions", err)
	}
	if err != nil {
		return nil, err
	}
	key, err := e.idempotencyKey(ctx, r, decoded)
	if err != nil {
		return nil, err
	}
	method := e.Method
	if r.Value == nil {
		method = e.OnDelete
	}
	// This cannot fail, because the URL has been parsed.
	request, _ := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(r.Value))
	h := request.Header
	h.Set("Content-Type", contentType(r.Value))
	h.Set("User-Agent", "moldau")
	h.Set("Idempotency-Key", key)
	h.Set("Moldau-Attempt", strconv.Itoa(attempt))
	addMetadata(h, r)
	maps.Copy(h, e.Header)
	request.Host = h.Get("Host")
	return request, nil
}

func (e *Endpoint) idempotencyKey(ctx context.Context, r *kgo.Record, decoded recordjson.Record) (string, error) {
	values, err := e.IdempotencyKey.Evaluate(ctx, decoded)
	joined := slices.Concat(values...)
	hasValue := len(joined) > 0 && !slices.ContainsFunc(values, func(part []byte) bool { return part == nil })
	switch {
	case err != nil:
		return "", fmt.Errorf("the expression for the idempotency key has failed: %w", err)
	case !hasValue && (e.IdempotencyKey.IsEmpty() || r.Value == nil):
		return fmt.Sprintf("%s.%d.%d.%d", r.Topic, r.Partition, r.Offset, r.Timestamp.UnixMilli()), nil
	case !hasValue:
		return "", errors.New("the expression for the idempotency key has no value for this record")
	}
	if key := url.PathEscape(string(joined)); len(key) <= idempotencyKeyBytesMax {
		return key, nil
	}
	return fmt.Sprintf("%x", sha256.Sum256(joined)), nil
}

func addMetadata(h http.Header, r *kgo.Record) {
	h.Set("Moldau-Topic", r.Topic)
	h.Set("Moldau-Partition", strconv.Itoa(int(r.Partition)))
	h.Set("Moldau-Offset", strconv.FormatInt(r.Offset, 10))
	h.Set("Moldau-Timestamp", strconv.FormatInt(r.Timestamp.UnixMilli(), 10))
	if r.Value == nil {
		h.Set("Moldau-Null-Value", "true")
	}
	room := metadataBytesMax
	add := func(name string, value []byte) {
		escaped := url.PathEscape(string(value))
		if size := len(name) + len(escaped); size <= room {
			room -= size
			h.Add(name, escaped)
		} else {
			h.Set("Moldau-Omitted", "true")
		}
	}
	if r.Key != nil {
		add("Moldau-Key", r.Key)
	}
	for _, header := range r.Headers {
		if !recordjson.IsInternalHeader(header.Key) {
			add("Moldau-Header-"+url.QueryEscape(header.Key), header.Value)
		}
	}
}

func contentType(value []byte) string {
	switch recordjson.Detect(value).Format {
	case recordjson.JSON:
		return "application/json"
	case recordjson.Text:
		return "text/plain; charset=utf-8"
	default:
		return "application/octet-stream"
	}
}

// meaningOf adds what the method and the user's own statuses say.
func (e *Endpoint) meaningOf(method string, status int) meaning {
	isDone := slices.Contains(e.DoneStatuses, status)
	isMissing := status == http.StatusNotFound || status == http.StatusGone
	switch {
	case isMissing && isDone:
		return isAbsent
	case isMissing && method == http.MethodDelete:
		return mayBeAbsent
	case isDone:
		return isAccepted
	}
	return meaningOf(status)
}

// ParseOAuth returns the client for the properties token_url, client_id, client_secret and scope. Any other
// becomes a parameter of the request for a token.
func ParseOAuth(properties map[string]string) (*clientcredentials.Config, error) {
	c := &clientcredentials.Config{EndpointParams: url.Values{}}
	for name, value := range properties {
		switch name {
		case "token_url":
			c.TokenURL = value
		case "client_id":
			c.ClientID = value
		case "client_secret":
			c.ClientSecret = value
		case "scope":
			c.Scopes = strings.Fields(value)
		default:
			c.EndpointParams.Set(name, value)
		}
	}
	address, err := ParseAddress(c.TokenURL)
	if err != nil || address.fixed == nil || c.ClientID == "" || c.ClientSecret == "" {
		return nil, errors.New("expected the lines token_url=https://…, client_id=… and client_secret=…")
	}
	return c, nil
}
