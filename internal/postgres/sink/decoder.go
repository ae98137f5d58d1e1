package sink

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/postgres"
	"github.com/moldau/moldau/internal/recordjson"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// change is what a record does to a table.
type change struct {
	record     *kgo.Record
	isDeletion bool
	texts      [][]byte // by column, in PostgreSQL's input syntax; nil is NULL
	// defaulted has a byte for each column. It is 1 if the record has no field for the column and
	// the column has a default value.
	defaulted string
}

// decoder turns records into changes of one table.
type decoder struct {
	table   *table
	options *Options
	schemas recordjson.Schemas
	json    jsontext.Decoder

	unitsBySchema map[schema]map[string]timeUnit // the cache of schemaUnits
}

// document is a key, a value or a row as JSON.
type document struct {
	json   []byte
	schema schema
}

// decode returns a *badRecord error if the record does not fit the table. badf creates one from a
// remedy and a problem.
func (d *decoder) decode(ctx context.Context, r *kgo.Record) (change, error) {
	c := change{record: r, texts: make([][]byte, len(d.table.columns))}
	row, err := d.toJSON(ctx, r, false /* isKey */)
	if err != nil {
		return c, err
	}
	c.isDeletion = r.Value == nil
	if d.options.IsDebezium && !c.isDeletion {
		if row, c.isDeletion, err = openEnvelope(row); err != nil {
			return c, err
		}
	}
	if c.isDeletion && !d.table.hasKey() && !d.options.IgnoreDeletions {
		return c, badf("Give the table a primary key, or use --ignore-deletions.",
			"it is a deletion, but the table has no primary key")
	}
	isSet := make([]bool, len(d.table.columns))
	// A deletion takes its primary key from the record's key. The old row in a Debezium event may
	// be incomplete, so it is used only if the record has no key.
	if !c.isDeletion || (r.Key == nil && row.json != nil) {
		if err := d.setFields(&c, isSet, row, c.isDeletion /* onlyKey */); err != nil {
			return c, err
		}
	}
	if err := d.completeKey(ctx, &c, isSet); err != nil {
		return c, err
	}
	defaulted := make([]byte, len(isSet))
	for i := range isSet {
		if !isSet[i] && d.table.columns[i].HasDefault {
			defaulted[i] = 1
		}
	}
	c.defaulted = string(defaulted)
	return c, nil
}

// toJSON converts a key or value that has a schema ID, and returns any other unchanged.
func (d *decoder) toJSON(ctx context.Context, r *kgo.Record, isKey bool) (document, error) {
	data, part := r.Value, "value"
	if isKey {
		data, part = r.Key, "key"
	}
	headers := make(serde.Headers, len(r.Headers))
	for i, h := range r.Headers {
		headers[i] = moldau.Header{Key: []byte(h.Key), Value: h.Value}
	}
	c := serde.Context{Topic: r.Topic, Key: isKey, Headers: &headers}
	if _, hasSchema := registry.SchemaIDOf(c, data); data == nil || !hasSchema {
		return document{json: data}, nil
	}
	converted, err := d.schemas.ToJSON(ctx, c, data)
	switch {
	case errors.Is(err, recordjson.ErrNoRegistry):
		return document{}, postgres.Stopf("Name the registry with --registry URL.",
			"the %s at offset %d of %s-%d: %v", part, r.Offset, r.Topic, r.Partition, err)
	case errors.Is(err, serde.ErrTemporary) || ctx.Err() != nil:
		return document{}, fmt.Errorf("ask the schema registry: %w", cmp.Or(err, ctx.Err()))
	case err != nil:
		return document{}, badf("Check that --registry names the registry of the producer.",
			"the %s cannot be decoded: %v", part, err)
	}
	return document{json: converted.JSON, schema: schema{text: converted.Schema.Text}}, nil
}

// setFields sets the columns that a JSON object has fields for. With onlyKey, it sets only the missing
// columns of the primary key.
func (d *decoder) setFields(c *change, isSet []bool, object document, onlyKey bool) error {
	return d.eachField(object.json, func(name string, value jsontext.Value) (err error) {
		i, isColumn := d.table.byName[name]
		switch {
		case slices.Contains(d.options.IgnoreFields, name):
			return nil
		case onlyKey && (!isColumn || !d.table.columns[i].isKey() || isSet[i]):
			return nil
		case !isColumn && !d.options.IsDebezium && name == "before":
			return badf("For change events, use --envelope debezium.", "the table has no column for the field %q", name)
		case !isColumn:
			return badf("Add the column, or name the field in --ignore-fields.",
				"the table has no column for the field %q", name)
		case d.table.columns[i].IsReadOnly && !onlyKey:
			return badf("Make it an ordinary column, or name the field in --ignore-fields.",
				"the column %s is GENERATED ALWAYS, so the field cannot be written", name)
		}
		isSet[i] = true
		c.texts[i], err = d.fieldText(c.record, object, &d.table.columns[i], value)
		return err
	})
}

// fieldText converts the value of a field of object, which is a part of r, for its column.
func (d *decoder) fieldText(r *kgo.Record, object document, to *column, value jsontext.Value) ([]byte, error) {
	e := encoding{isDebezium: d.options.IsDebezium}
	if e.isDebezium && to.isTemporal() {
		e.unit = d.unitOf(r.Topic, object, to)
	}
	text, err := to.inputText(value, e)
	if errors.Is(err, errNoUnit) {
		remedy := "Name the unit of each such field, as in --time-units " + to.Name + "=us. By default, Debezium " +
			"uses ms if the source column has up to 3 fractional digits, us for up to 6, and ns for more. " +
			"It uses us for an interval and for any TIME of MySQL."
		return nil, postgres.Stopf(remedy, "the field %q at offset %d of %s-%d: %v",
			to.Name, r.Offset, r.Topic, r.Partition, err)
	}
	if err != nil {
		return nil, badf("", "the field %q: %v", to.Name, err)
	}
	return text, nil
}

// eachField rejects anything but one valid object with distinct names.
func (d *decoder) eachField(object []byte, visit func(name string, value jsontext.Value) error) error {
	invalid := func(err error) error { return badf("", "it is not a JSON object and has no schema ID: %v", err) }
	d.json.Reset(bytes.NewBuffer(object))
	if token, err := d.json.ReadToken(); err != nil || token.Kind() != '{' {
		return invalid(cmp.Or(err, errors.New("it does not start with {")))
	}
	for {
		token, err := d.json.ReadToken()
		if err != nil {
			return invalid(err)
		}
		if token.Kind() == '}' {
			break
		}
		name := token.String()
		value, err := d.json.ReadValue()
		if err != nil {
			return invalid(err)
		}
		if err := visit(name, value); err != nil {
			return err
		}
	}
	if _, err := d.json.ReadToken(); err != io.EOF {
		return invalid(errors.New("text follows the object"))
	}
	return nil
}

// completeKey takes the columns of the primary key that the value lacks from the record's key. The
// key is a JSON object or, if the primary key has one column, may be just its value.
func (d *decoder) completeKey(ctx context.Context, c *change, isSet []bool) error {
	isMissing := func(i int) bool { return !isSet[i] }
	if slices.ContainsFunc(d.table.key, isMissing) && c.record.Key != nil {
		key, err := d.toJSON(ctx, c.record, true /* isKey */)
		if err != nil {
			return err
		}
		if bytes.HasPrefix(bytes.TrimSpace(key.json), []byte("{")) {
			if d.options.IsDebezium {
				key = unwrap(key)
			}
			err = d.setFields(c, isSet, key, true /* onlyKey */)
		} else if len(d.table.key) == 1 {
			c.texts[d.table.key[0]], err = d.scalarKey(key.json)
			isSet[d.table.key[0]] = true
		}
		if err != nil {
			return err
		}
	}
	for _, i := range d.table.key {
		if c.texts[i] == nil {
			return badf("For a table that only receives new rows, use a unique constraint instead of a primary key.",
				"neither the value nor the key has the column %s of the primary key", d.table.columns[i].Name)
		}
	}
	return nil
}

// checkKeyFields stops the sink if the records' keys have more fields than the primary key, such as a
// tenant besides an ID. Records of different keys would then replace and delete each other's rows. The
// keys of a topic have the same fields, so the last one of each batch stands for all.
func (d *decoder) checkKeyFields(ctx context.Context, records []*kgo.Record) error {
	for _, r := range slices.Backward(records) {
		if r.Attrs.IsControl() || r.Key == nil {
			continue
		}
		extra, err := d.fieldsBeyondKey(ctx, r)
		if err != nil || len(extra) == 0 {
			return err
		}
		remedy := "Add those columns to the primary key. If no two keys ever differ only in those fields, " +
			"not even after an update or a deletion, use --ignore-key-fields " + strings.Join(extra, ",") + "."
		return postgres.Stopf(remedy,
			"the keys of %s also have the fields %q, which the primary key of %s lacks, "+
				"so different keys would share a row", r.Topic, extra, d.table.name)
	}
	return nil
}

// fieldsBeyondKey returns the other fields of a record's key that has all columns of the primary key.
// It returns none for any other key, which may only choose the partition and need not be readable.
func (d *decoder) fieldsBeyondKey(ctx context.Context, r *kgo.Record) (extra []string, err error) {
	if !d.table.hasKey() {
		return nil, nil
	}
	key, err := d.toJSON(ctx, r, true /* isKey */)
	isUnreadable := asBadRecord(err) != nil || postgres.IsPermanent(err) || registry.IsForbidden(err)
	if isUnreadable {
		return nil, nil
	}
	if err != nil { // a retry may be able to read it
		return nil, err
	}
	if d.options.IsDebezium {
		key = unwrap(key)
	}
	keyColumns := 0
	err = d.eachField(key.json, func(name string, _ jsontext.Value) error {
		i, isColumn := d.table.byName[name]
		isIgnored := slices.Contains(d.options.IgnoreFields, name) || slices.Contains(d.options.IgnoreKeyFields, name)
		if isColumn && d.table.columns[i].isKey() {
			keyColumns++
		} else if !isIgnored {
			extra = append(extra, name)
		}
		return nil
	})
	if err != nil || keyColumns < len(d.table.key) {
		return nil, nil
	}
	return extra, nil
}

// scalarKey reads a JSON string, or plain text.
func (d *decoder) scalarKey(key []byte) ([]byte, error) {
	if !recordjson.IsText(key) {
		return nil, badf("", "the key is binary, and has no schema ID")
	}
	if value := jsontext.Value(key); value.Kind() != '"' || !value.IsValid() {
		return key, nil
	}
	text, err := d.table.columns[d.table.key[0]].inputText(bytes.TrimSpace(key), encoding{})
	if err != nil {
		return nil, badf("", "the key: %v", err)
	}
	return text, nil
}

// openEnvelope returns the new row of a Debezium change event, or the old row of a deletion.
func openEnvelope(value document) (row document, isDeletion bool, err error) {
	var event struct {
		Op            string
		Before, After json.RawMessage
	}
	value = unwrap(value)
	if err := json.Unmarshal(value.json, &event); err != nil {
		return document{}, false, badf("", "it is not a change event: %v", err)
	}
	rowSchema := schema{text: value.schema.text, isOfEnvelope: true}
	switch event.Op {
	case "r", "c", "u": // read by a snapshot, created, updated
		return document{json: event.After, schema: rowSchema}, false, nil
	case "d":
		return document{json: event.Before, schema: rowSchema}, true, nil
	}
	return document{}, false, badf("", "the change event has the operation %q, and not r, c, u or d", event.Op)
}

// unwrap separates the payload from the schema, which Kafka Connect's JSON converter adds by default.
func unwrap(data document) document {
	var wrapper struct{ Schema, Payload json.RawMessage }
	if json.Unmarshal(data.json, &wrapper) != nil || wrapper.Schema == nil || wrapper.Payload == nil {
		return data
	}
	return document{json: wrapper.Payload, schema: schema{text: string(wrapper.Schema)}}
}
