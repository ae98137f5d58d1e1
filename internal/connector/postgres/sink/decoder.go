package sink

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// change is what a record does to a table.
type change struct {
	record     *kgo.Record
	isDeletion bool
	texts      [][]byte // by column, in PostgreSQL's input syntax; nil is NULL
	// defaulted has a byte for each column. It is 1 if the record has no field for the column and
	// the column gets its default value.
	defaulted string
	omitted   map[int]bool // the columns that keep their values
	unknown   []unknownField
	schema    schema // of the row
	keyFields int    // how many fields were read from the key

	// isWholeRow says that the record has a field for each column that its source table had.
	isWholeRow   bool
	isCopied     bool                       // by a source's first copy or a resync
	omittedNames []string                   // from postgres.OmittedHeader
	exact        map[string]json.RawMessage // from postgres.ExactHeader
}

func (c *change) omit(column int) {
	if c.omitted == nil {
		c.omitted = map[int]bool{}
	}
	c.omitted[column] = true
}

// unknownField is a field without a column.
type unknownField struct {
	name string
	kind jsontext.Kind
}

// isChange is false for a marker, and for the tombstone of a key whose row has another key now.
func isChange(r *kgo.Record) bool {
	return !r.Attrs.IsControl() && header(r, postgres.OperationHeader) != string(postgres.OperationRekey)
}

// isSourceRow reports whether a source has copied, inserted or updated a row.
func isSourceRow(r *kgo.Record) bool {
	return slices.Contains([]string{"r", "c", "u"}, header(r, postgres.OperationHeader))
}

// header returns the last value of a header, or "".
func header(r *kgo.Record, key string) string {
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// decoder turns records into changes of one table.
type decoder struct {
	table   *table
	options *Options
	schemas recordjson.Schemas
	json    jsontext.Decoder
	witness witness // the decoder updates its maps

	hasSeenFormerName bool
	nulledColumn      string                            // one that has stayed null in spite of its default
	fieldsBySchema    map[schema]map[string]schemaField // the cache of schemaField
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
	c.schema = row.schema
	if err := d.readHeaders(&c); err != nil {
		return c, err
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
	if len(c.unknown) > 0 {
		return c, badf("Add the column.", "the table has no column for the field %q", c.unknown[0].name)
	}
	d.fillMissing(&c, isSet)
	return c, nil
}

// readHeaders reads what `moldau pg source` says about a row.
func (d *decoder) readHeaders(c *change) (err error) {
	var types map[string]string
	isFromTable := d.options.IsDebezium
	for _, h := range c.record.Headers {
		switch h.Key {
		case postgres.OperationHeader:
			isFromTable = true
			c.isCopied = string(h.Value) == "r"
		case postgres.OmittedHeader:
			err = json.Unmarshal(h.Value, &c.omittedNames)
		case postgres.ExactHeader:
			err = json.Unmarshal(h.Value, &c.exact)
		case postgres.TypesHeader:
			err = json.Unmarshal(h.Value, &types)
		}
		if err != nil {
			return badf("", "the header %s is invalid: %v", h.Key, err)
		}
	}
	c.isWholeRow = isFromTable && !c.isDeletion
	for name, sqlType := range types {
		// A partition that lags can still have the narrower type.
		if typeSyntax.MatchString(sqlType) && !isWider(d.witness.Types[name], sqlType) {
			d.witness.Types[name] = sqlType
		}
	}
	return nil
}

// fillMissing decides what the columns without a field get.
func (d *decoder) fillMissing(c *change, isSet []bool) {
	for _, name := range c.omittedNames {
		if i, _ := d.findColumn(name); i >= 0 {
			c.omit(i)
		}
	}
	defaulted := make([]byte, len(isSet))
	for i := range isSet {
		column := &d.table.columns[i]
		// A whole row without the field is older than the column, unless that is the sink's own, such
		// as a time of loading.
		isOlder := c.isWholeRow && !column.IsDynamic && !column.IsGenerated
		switch {
		case isSet[i] || c.omitted[i]:
		case isOlder && column.InitialText != nil:
			c.texts[i] = column.InitialText
		case isOlder && !column.IsNotNull:
			// A default that was set later has not changed the row in the source.
			if column.HasDefault {
				d.nulledColumn = column.Name
			}
		case column.HasDefault:
			defaulted[i] = 1
		case isOlder && d.table.hasKey() && c.record.Key != nil:
			c.omit(i) // a migration has filled the column in the rows that exist
		}
	}
	c.defaulted = string(defaulted)
}

// findColumn returns the index of the column that has or had a name, or -1. Records that were
// written before a migration can arrive after it.
func (d *decoder) findColumn(name string) (index int, isFormerName bool) {
	if i, isColumn := d.table.byName[name]; isColumn {
		return i, false
	}
	number, isFormerName := d.witness.Columns[name]
	d.hasSeenFormerName = d.hasSeenFormerName || isFormerName
	return slices.IndexFunc(d.table.columns, func(c column) bool { return c.Number == number }), isFormerName
}

// forgetFormerNames frees the names for new columns, unless the decoded records still use one.
func (d *decoder) forgetFormerNames() {
	maps.DeleteFunc(d.witness.Columns, func(name string, _ int16) bool {
		_, isColumn := d.table.byName[name]
		return !isColumn && !d.hasSeenFormerName
	})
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
		return document{}, connector.Stopf("Name the registry with --registry URL.",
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
		if onlyKey {
			c.keyFields++
		}
		i, isFormerName := d.findColumn(name)
		isDropped := isFormerName && i < 0
		isColumn := i >= 0 && !isSet[i] // a new field can have the former name of another
		switch {
		case isDropped || slices.Contains(d.options.IgnoreFields, name) || slices.Contains(c.omittedNames, name):
			return nil
		case onlyKey && (!isColumn || !d.table.columns[i].isKey()):
			return nil
		case !isColumn && !d.options.IsDebezium && name == "before" && !slices.Contains(isSet, true):
			return badf("For change events, use --envelope debezium.", "the table has no column for the field %q", name)
		case !isColumn && d.options.AlterTables && value.Kind() == 'n' && d.sourceType(*c, name) == "":
			return nil // the first value will tell the type
		case !isColumn:
			c.unknown = append(c.unknown, unknownField{name, value.Kind()})
			return nil
		case d.table.columns[i].IsReadOnly && !onlyKey && !c.isWholeRow:
			return badf("Make it an ordinary column, or name the field in --ignore-fields.",
				"the column %s is GENERATED ALWAYS, so the field cannot be written", name)
		}
		if exact, isReplaced := c.exact[name]; isReplaced {
			value = jsontext.Value(exact)
		}
		isSet[i] = true
		c.texts[i], err = d.fieldText(c.record, object, &d.table.columns[i], value)
		return err
	})
}

// fieldText converts the value of a field of object, which is a part of r, for its column.
func (d *decoder) fieldText(r *kgo.Record, object document, to *column, value jsontext.Value) ([]byte, error) {
	e := encoding{isDebezium: d.options.IsDebezium}
	if to.isTemporal() && value.Kind() != '"' {
		e.unit = d.unitOf(r.Topic, object, to)
	}
	text, err := to.inputText(value, e)
	if errors.Is(err, errNoUnit) {
		remedy := "Name the unit of each such field, as in --time-units " + to.Name + "=us. By default, Debezium " +
			"uses ms if the source column has up to 3 fractional digits, us for up to 6, and ns for more. " +
			"It uses us for an interval and for any TIME of MySQL."
		return nil, connector.Stopf(remedy, "the field %q at offset %d of %s-%d: %v",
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

// checkKeyFields finds an obstacle if the keys have more fields than the primary key, such as a
// tenant besides an ID. Records of different keys would then replace and delete each other's rows. The
// keys of a topic rarely change their fields, so a good one stands for all before it.
func (d *decoder) checkKeyFields(ctx context.Context, records []*kgo.Record) error {
	var found error
	for _, r := range slices.Backward(records) {
		if !isChange(r) || r.Key == nil {
			continue
		}
		extra, err := d.fieldsBeyondKey(ctx, r)
		if err != nil || len(extra) == 0 {
			return cmp.Or(err, found)
		}
		remedy := "Add those columns to the primary key. If no two keys ever differ only in those fields, " +
			"not even after an update or a deletion, use --ignore-key-fields " + strings.Join(extra, ",") + "."
		const problem = "the primary key lacks the fields %q, so different keys would share a row"
		found = &obstacle{record: r, problem: fmt.Sprintf(problem, extra), remedy: remedy}
	}
	return found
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
