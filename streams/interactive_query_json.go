package streams

import (
	"cmp"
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
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Rows per response of QueryHandler.
const (
	defaultQueryLimit = 1000
	maxQueryLimit     = 10_000
)

// httpParams holds the parameters of an HTTP query. Keys remain in values, because their type
// depends on the store.
type httpParams struct {
	queryOptions
	values         url.Values
	from, to, asOf Opt[moldau.Timestamp]
	limit          int
	after          Opt[rowCursor]
	forwarded      bool
}

// parseHTTPParams rejects unknown parameters, because a misspelled "key" would select all rows.
func parseHTTPParams(rawQuery string) (p httpParams, err error) {
	if p.values, err = url.ParseQuery(rawQuery); err != nil {
		return p, fmt.Errorf("%w: %w", errInvalidQuery, err)
	}
	p.limit = defaultQueryLimit
	for name, texts := range p.values {
		if err = p.set(name, texts[0]); err == nil && len(texts) > 1 {
			err = errors.New("it is given more than once")
		}
		if err != nil {
			return p, fmt.Errorf("%w: parameter %q: %w", errInvalidQuery, name, err)
		}
	}
	if p.forwarded && !p.partition.ok {
		return p, fmt.Errorf("%w: parameter %q needs a partition", errInvalidQuery, queryForwardedName)
	}
	return p, nil
}

func (p *httpParams) set(name, text string) (err error) {
	switch name {
	case "key", "low", "high":
	case "from":
		p.from, err = parseQueryTime(text)
	case "to":
		p.to, err = parseQueryTime(text)
	case "at":
		p.asOf, err = parseQueryTime(text)
	case "stale":
		p.allowStale, err = strconv.ParseBool(text)
	case queryForwardedName:
		p.forwarded, err = strconv.ParseBool(text)
	case "after":
		p.after, err = parseRowCursor(text)
	case "partition":
		var n int64
		n, err = strconv.ParseInt(text, 10, 32)
		p.partition = Some(int32(n))
	case "limit":
		if p.limit, err = strconv.Atoi(text); err != nil || p.limit < 1 || p.limit > maxQueryLimit {
			err = fmt.Errorf("want a number from 1 to %d", maxQueryLimit)
		}
	default:
		err = errors.New("want one of key, low, high, from, to, at, stale, partition, limit and after")
	}
	return err
}

func parseQueryTime(text string) (Opt[moldau.Timestamp], error) {
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
		return Some(moldau.Timestamp(ms)), nil
	}
	// The plus sign of a zone offset arrives as a space unless the client has escaped it.
	t, err := time.Parse(time.RFC3339Nano, strings.ReplaceAll(text, " ", "+"))
	if err != nil {
		err = errors.New("want milliseconds since 1970, or a time like 2026-01-31T12:00:00Z")
	}
	return Some(timestamp(t)), err
}

// parseQueryKey parses a key that is written as in JSON, but without the quotes around a string.
func parseQueryKey(keyType reflect.Type, values url.Values, name string) (Opt[any], error) {
	if !values.Has(name) {
		return None[any](), nil
	}
	key, text := reflect.New(keyType), values.Get(name)
	quoted, _ := json.Marshal(text) // a string cannot fail to marshal
	if keyType.Kind() == reflect.String {
		key.Elem().SetString(text)
	} else if err := json.Unmarshal([]byte(text), key.Interface()); err != nil && json.Unmarshal(quoted, key.Interface()) != nil {
		return None[any](), fmt.Errorf("%w: parameter %q is not a %v: %w", errInvalidQuery, name, keyType, err)
	}
	return Some(key.Elem().Interface()), nil
}

// rowCursor is a row's place in the order of all partitions. Its text sorts in that order.
type rowCursor struct {
	position  []byte
	partition int32
}

func (c rowCursor) String() string { return fmt.Sprintf("%x.%08x", c.position, c.partition) }

func parseRowCursor(text string) (Opt[rowCursor], error) {
	left, right, _ := strings.Cut(text, ".")
	position, err := hex.DecodeString(left)
	partition, partitionErr := strconv.ParseInt(right, 16, 32)
	if err != nil || partitionErr != nil {
		return None[rowCursor](), errors.New(`want the field "next" of a response`)
	}
	return Some(rowCursor{position, int32(partition)}), nil
}

// jsonRow is a row of a response. Times are in milliseconds since the Unix epoch.
type jsonRow struct {
	Key       json.RawMessage   `json:"key"`
	Value     json.RawMessage   `json:"value"`
	Start     *moldau.Timestamp `json:"start,omitempty"`
	End       *moldau.Timestamp `json:"end,omitempty"`
	Timestamp *moldau.Timestamp `json:"timestamp,omitempty"`
	ValidTo   *moldau.Timestamp `json:"validTo,omitempty"`
	Partition int32             `json:"partition"`
	Cursor    string            `json:"cursor,omitempty"` // only between instances
}

// httpQuery is a parsed request.
type httpQuery struct {
	*storeQuery
	request  storeRequest
	selected taskrunner.Selection
	params   httpParams
}

func (f *queryFormat) parseHTTP(app *App, spec *storeSpec, p httpParams) (*httpQuery, error) {
	key, keyErr := parseQueryKey(f.keys.valueType(), p.values, "key")
	low, lowErr := parseQueryKey(f.keys.valueType(), p.values, "low")
	high, highErr := parseQueryKey(f.keys.valueType(), p.values, "high")
	q := &httpQuery{storeQuery: f.bind(app, spec, p.queryOptions), params: p,
		request: storeRequest{key: key, low: low, high: high, from: p.from, to: p.to, asOf: p.asOf}}
	err := cmp.Or(keyErr, lowErr, highErr)
	if err == nil {
		q.selected, err = q.selection(q.request)
	}
	return q, err
}

// partitions returns the partitions to read, of which there is at least one.
func (q *httpQuery) partitions(i *taskrunner.Instance) ([]int32, error) {
	partitions, ok, err := q.partitionsFor(i, q.request)
	if ok {
		return partitions, err
	}
	n, err := i.PartitionCount(q.spec.name, "")
	for partition := range n {
		partitions = append(partitions, partition)
	}
	return partitions, err
}

// readLocal returns the first rows of a local partition, one more than the limit if there are that
// many.
func (q *httpQuery) readLocal(i *taskrunner.Instance, partition int32) (result queryResult, err error) {
	snapshot, err := i.OpenSnapshot(q.spec.name, partition, q.allowStale)
	if err != nil {
		return result, err
	}
	defer func() {
		if p := recover(); p != nil { // net/http does not recover in the goroutines of a fan-out
			err = fmt.Errorf("read store %s: a serde or JSON encoder panicked: %v", q.spec.name, p)
		}
		err = errors.Join(err, snapshot.Close())
	}()
	selection := q.selected
	if after, ok := q.params.after.Get(); ok {
		start := string(after.position)
		if partition <= after.partition {
			start += "\x00"
		}
		selection.Start = []byte(max(start, string(selection.Start)))
	}
	result = queryResult{Rows: []jsonRow{}, Stale: snapshot.Stale}
	for row, err := range q.read(snapshot, q.request, selection) {
		var encoded jsonRow
		if err == nil {
			encoded, err = q.encode(row, partition)
		}
		if result.Rows = append(result.Rows, encoded); err != nil || len(result.Rows) > q.params.limit {
			return result, err
		}
	}
	return result, nil
}

func (q *httpQuery) encode(row storeRow, partition int32) (r jsonRow, err error) {
	r = jsonRow{Partition: partition, Cursor: rowCursor{row.position, partition}.String()}
	if q.window != nil {
		r.Start, r.End = &row.start, &row.end
	} else if row.end != latestEnd {
		r.ValidTo = &row.end
	}
	if q.spec.timestamped {
		r.Timestamp = &row.timestamp
	}
	if r.Key, err = marshalAs(q.keys.valueType(), row.key); err == nil {
		r.Value, err = marshalAs(q.values.valueType(), row.value)
	}
	if err != nil {
		err = fmt.Errorf("encode a row of store %s as JSON: %w", q.spec.name, err)
	}
	return r, err
}

// marshalAs encodes v, which has type t, through a pointer, because MarshalJSON may need one.
func marshalAs(t reflect.Type, v any) ([]byte, error) {
	p := reflect.New(t)
	if v != nil {
		p.Elem().Set(reflect.ValueOf(v))
	}
	return json.Marshal(p.Interface())
}
