package queryhttp

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/storequery"
)

// Rows per response.
const (
	defaultLimit = 1000
	maxLimit     = 10_000
)

// forwardedParam is the parameter that keeps a request from being forwarded again.
const forwardedParam = "local"

// params holds the parameters of a query.
type params struct {
	values    url.Values
	request   storequery.Request
	limit     int
	after     *cursor // where the previous page ended; nil for the first page
	forwarded bool    // another instance has sent the request
}

// parseParams rejects unknown parameters, because a misspelled "key" would select all rows.
func parseParams(rawQuery string, keyType reflect.Type) (params, error) {
	values, err := url.ParseQuery(rawQuery)
	if err != nil {
		return params{}, fmt.Errorf("%w: %w", storequery.ErrInvalid, err)
	}
	p := params{values: values, limit: defaultLimit}
	for name, texts := range values {
		err := p.set(name, texts[0], keyType)
		if err == nil && len(texts) > 1 {
			err = errors.New("it is given more than once")
		}
		if err != nil {
			return p, fmt.Errorf("%w: parameter %q: %w", storequery.ErrInvalid, name, err)
		}
	}
	if p.forwarded && p.request.Partition == nil {
		return p, fmt.Errorf("%w: parameter %q needs a partition", storequery.ErrInvalid, forwardedParam)
	}
	return p, nil
}

func (p *params) set(name, text string, keyType reflect.Type) (err error) {
	switch name {
	case "key":
		p.request.Key, err = parseKey(text, keyType)
	case "low":
		p.request.Low, err = parseKey(text, keyType)
	case "high":
		p.request.High, err = parseKey(text, keyType)
	case "prefix":
		p.request.Prefix, err = parseKey(text, keyType)
	case "reverse":
		p.request.Reverse, err = strconv.ParseBool(text)
	case "from":
		p.request.From, err = parseTime(text)
	case "to":
		p.request.To, err = parseTime(text)
	case "at":
		p.request.AsOf, err = parseTime(text)
	case "stale":
		p.request.AllowStale, err = strconv.ParseBool(text)
	case forwardedParam:
		p.forwarded, err = strconv.ParseBool(text)
	case "after":
		p.after, err = parseCursor(text)
	case "partition":
		var n int64
		n, err = strconv.ParseInt(text, 10, 32)
		p.request.Partition = new(int32(n))
	case "limit":
		p.limit, err = strconv.Atoi(text)
		if err != nil || p.limit < 1 || p.limit > maxLimit {
			err = fmt.Errorf("want a number from 1 to %d", maxLimit)
		}
	default:
		err = errors.New("want one of key, low, high, prefix, reverse, from, to, at, stale, partition, limit and after")
	}
	return err
}

func parseTime(text string) (*moldau.Timestamp, error) {
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return new(moldau.Timestamp(ms)), nil
	}
	// The plus sign of a zone offset arrives as a space unless the client has escaped it.
	t, err := time.Parse(time.RFC3339Nano, strings.ReplaceAll(text, " ", "+"))
	if err != nil {
		return nil, errors.New("want milliseconds since 1970, or a time like 2026-01-31T12:00:00Z")
	}
	return new(moldau.Timestamp(t.UnixMilli())), nil
}

// parseKey parses a key that is written as in JSON, but without the quotes around a string.
func parseKey(text string, keyType reflect.Type) (*any, error) {
	key := reflect.New(keyType)
	if keyType.Kind() == reflect.String {
		key.Elem().SetString(text)
	} else if err := unmarshalKey(text, key.Interface()); err != nil {
		quoted, _ := json.Marshal(text) // a string cannot fail to marshal
		if quotedErr := json.Unmarshal(quoted, key.Interface()); quotedErr != nil {
			return nil, fmt.Errorf("it is not a %v: %w", keyType, err)
		}
	}
	return new(key.Elem().Interface()), nil
}

// unmarshalKey is like json.Unmarshal into a pointer to a zero key. It rejects null unless that is
// the encoding of the zero key, whereas json.Unmarshal accepts it for any type.
func unmarshalKey(text string, key any) error {
	if strings.TrimSpace(text) == "null" {
		zero, err := json.Marshal(key)
		if err != nil || string(zero) != "null" {
			return errors.New("the type has no null")
		}
	}
	return json.Unmarshal([]byte(text), key)
}

// cursor is a row's place in the order of all partitions. Its text sorts in that order.
type cursor struct {
	position  []byte
	partition int32
}

func (c cursor) String() string { return fmt.Sprintf("%x.%08x", c.position, c.partition) }

// bound returns the position that divides the rows of a partition into those up to the cursor and
// those after it, in the direction of the scan. That position itself belongs to the higher part.
func (c cursor) bound(partition int32, reverse bool) []byte {
	if partition < c.partition || (partition == c.partition && !reverse) {
		return []byte(string(c.position) + "\x00")
	}
	return append([]byte{}, c.position...) // never nil
}

func parseCursor(text string) (*cursor, error) {
	left, right, _ := strings.Cut(text, ".")
	position, err := hex.DecodeString(left)
	partition, partitionErr := strconv.ParseInt(right, 16, 32)
	if err != nil || partitionErr != nil {
		return nil, errors.New(`want the field "next" of a response`)
	}
	return &cursor{position, int32(partition)}, nil
}
