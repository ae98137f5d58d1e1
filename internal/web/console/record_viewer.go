package console

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/kit/fair"
)

// field is the part of a key or value that a page shows. A null one is a nil *field.
type field struct {
	Format    string `json:"format"` // a recordjson.Format, or "omitted"; binary data is hex
	Text      string `json:"text"`
	Truncated bool   `json:"truncated,omitempty"`
	Bytes     int    `json:"bytes"` // in the record
	Schema    string `json:"schema,omitempty"`
	Message   string `json:"message,omitempty"` // the type of a Protobuf message
	Note      string `json:"note,omitempty"`    // why the data is not decoded
}

const (
	schemaFailuresMax = 8 // failed lookups in the schema registry, for one query
	// Parsing JSON takes tens of times its memory. Expressions are therefore applied to JSON over
	// largeBytes by one goroutine at a time, and to JSON over fullBytes not at all.
	largeBytes  = 64 << 10
	columnsMax  = 12
	columnBytes = 300 // of the text that a column shows for one record
)

// recordViewer filters the records of one query and prepares them for a page. It is safe for
// concurrent use.
type recordViewer struct {
	query          recordQuery
	decoder        recordjson.Decoder
	search, filter *recordjson.Filter
	columns        recordjson.Expressions
	largeDecodes   *fair.Turns // lets users take turns at JSON over largeBytes
	user           string
	undecoded      atomic.Int64 // records that failed the filters and could not be decoded

	key        *recordjson.Key // nil unless the query has one
	scope      *admin.KeyScope // observes the keys that are read
	hasSeenKey atomic.Bool
}

func (c *Console) newRecordViewer(s *session, q recordQuery) (_ *recordViewer, err error) {
	v := &recordViewer{query: q, largeDecodes: c.largeDecodes, user: s.user}
	v.decoder.Schemas = s.schemas
	v.decoder.FailedLookupsMax = schemaFailuresMax
	if v.decoder.Key, err = recordjson.ParseFormat(q.KeyFormat); err != nil {
		return nil, err
	}
	if v.decoder.Value, err = recordjson.ParseFormat(q.ValueFormat); err != nil {
		return nil, err
	}
	if q.Key != "" {
		v.key = recordjson.NewKey(q.Key, &v.decoder)
		v.scope = new(admin.KeyScope)
	}
	if v.search, err = recordjson.NewFilter("" /* expression */, q.Search); err != nil {
		return nil, err
	}
	if v.filter, err = recordjson.NewFilter(q.Filter, "" /* search */); err != nil {
		return nil, fmt.Errorf("invalid filter: %w", err)
	}
	if len(q.Columns) > columnsMax {
		return nil, fmt.Errorf("a list can have at most %d columns", columnsMax)
	}
	var columns []*recordjson.Expression
	for _, text := range q.Columns {
		column, err := recordjson.NewExpression(text)
		if err != nil {
			return nil, fmt.Errorf("invalid column %.40s: %w", text, err)
		}
		columns = append(columns, column)
	}
	v.columns = recordjson.Combine(columns...)
	return v, nil
}

// match reports whether r belongs to the selection and passes the query's filters, which see all of it. A record that
// is too large for a filter passes it, because it may match. out lacks what show adds.
func (v *recordViewer) match(
	ctx context.Context, selected selection, r admin.Record,
) (out record, decoded recordjson.Record, passes bool, err error) {
	if err := ctx.Err(); err != nil || !selected.times.Contains(int64(r.Timestamp)) {
		return out, decoded, false, err
	}
	out = record{Partition: r.Partition, Offset: int64(r.Offset), Timestamp: int64(r.Timestamp), Headers: []header{}}
	out.isTransactional = r.IsTransactional
	if v.query.Queue != "" && !matchDeadLetter(r, v.query.Queue, &out) {
		return out, decoded, false, nil
	}
	if r.TooLarge {
		out.Key = &field{
			Format: "omitted",
			Text:   fmt.Sprintf("The record exceeds %d MiB. Read it with moldau consume.", admin.RecordBytesMax>>20),
		}
		out.Value = out.Key
		out.Truncated = true
		return out, decoded, true, nil
	}
	if v.key != nil && !v.matchKey(ctx, r) {
		return out, decoded, false, nil
	}
	decoded = v.decoder.Skim(ctx, r.ToKafka(v.query.Name))
	passes, err = v.search.Match(ctx, decoded)
	if passes {
		passes, err = v.applyExpressions(ctx, decoded, &out)
	}
	isUndecoded := decoded.Key.Err != nil || decoded.Value.Err != nil
	if !passes && isUndecoded {
		v.undecoded.Add(1)
	}
	return out, decoded, passes && err == nil, err
}

// matchDeadLetter reports whether r may be a dead letter of a queue. A very large record is read without some or all of
// its headers, so it may be one although they do not say so.
func matchDeadLetter(r admin.Record, name string, out *record) bool {
	origin, isOwn := queue.DeadLetterOrigin(r, name)
	if isOwn {
		out.Origin = queue.NewLetterOrigin(origin)
	}
	return isOwn || !r.IsComplete()
}

// matchKey reports whether r has the query's key. It counts a key that cannot be compared as undecoded.
func (v *recordViewer) matchKey(ctx context.Context, r admin.Record) bool {
	v.scope.Observe(r.Key, r.Partition)
	matches, err := v.key.Match(ctx, r.ToKafka(v.query.Name))
	if err != nil {
		v.undecoded.Add(1)
	}
	if matches {
		v.hasSeenKey.Store(true)
	}
	return matches
}

// applyExpressions evaluates the filter, and the columns of a record that passes it.
func (v *recordViewer) applyExpressions(ctx context.Context, r recordjson.Record, out *record) (bool, error) {
	if v.filter.IsEmpty() && v.columns.IsEmpty() {
		return true, nil
	}
	if len(r.Key.Bytes)+len(r.Value.Bytes) > largeBytes {
		r = r.Complete() // tells JSON from other text
	}
	size := len(r.Key.JSON) + len(r.Value.JSON)
	// The record is too large to evaluate or to decode, or its schema was not looked up because too
	// many lookups have failed. It may match, so it is shown, and marked as unchecked.
	if size > fullBytes || r.ExceedsLimits() {
		out.Unchecked = !v.filter.IsEmpty()
		return true, nil
	}
	if size > largeBytes {
		release, err := acquire(ctx, v.largeDecodes, v.user)
		if err != nil {
			return false, err
		}
		defer release()
	}
	passes, err := v.filter.Match(ctx, r)
	out.Unchecked = errors.Is(err, recordjson.ErrUndecided)
	if !passes && !out.Unchecked {
		return false, err
	}
	texts, err := v.columns.Evaluate(ctx, r)
	for _, text := range texts {
		out.Columns = append(out.Columns, validPrefix(text, columnBytes))
	}
	return true, err
}

// show adds the content of r to out, without retaining it.
func (v *recordViewer) show(r recordjson.Record, out *record) {
	// A list shows a preview of each record. With Full, the page shows one record and more of it.
	limit := previewBytes
	headerLimit := previewBytes / 16
	headersMax := previewHeaders
	if v.query.Full {
		limit = fullBytes
		headerLimit = fullBytes
		headersMax = admin.RecordHeadersMax - 1 // one less than is read, so that omitted ones are noticed
	}
	headers := r.Source.Headers
	out.Truncated = len(headers) > headersMax
	show := func(decoded recordjson.Field, limit int) *field {
		f := newField(decoded, limit)
		out.Truncated = out.Truncated || (f != nil && f.Truncated)
		return f
	}
	out.Key = show(r.Key, limit)
	out.Value = show(r.Value, limit)
	for _, h := range headers[:min(len(headers), headersMax)] {
		key := show(recordjson.Detect([]byte(h.Key)), headerLimit)
		out.Headers = append(out.Headers, header{key.Text, show(recordjson.Detect(h.Value), headerLimit)})
	}
}

// newField returns a field with at most limit bytes of text.
func newField(decoded recordjson.Field, limit int) *field {
	if decoded.Bytes == nil {
		return nil
	}
	f := &field{
		Format:  string(decoded.Format),
		Bytes:   len(decoded.Bytes),
		Schema:  decoded.Schema,
		Message: decoded.Message,
	}
	if decoded.Err != nil {
		f.Note = validPrefix([]byte(decoded.Err.Error()), previewBytes)
	}
	data := decoded.Readable()
	// Base64 is the decoder's format for binary data, which the page shows in hex.
	if decoded.Format == recordjson.Base64 {
		f.Format = string(recordjson.Hex)
		limit /= 2 // a byte takes two hex digits
		f.Text = hex.EncodeToString(data[:min(len(data), limit)])
	} else {
		f.Text = validPrefix(data, limit)
	}
	f.Truncated = len(data) > limit
	return f
}

func validPrefix(text []byte, limit int) string {
	return strings.ToValidUTF8(string(text[:min(len(text), limit)]), "")
}
