package source

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// An Encoding is the form of keys and values.
type Encoding string

// The encodings.
const (
	JSON     Encoding = "json"
	Avro     Encoding = "avro"     // in the framing of the schema registry
	Debezium Encoding = "debezium" // JSON in Debezium's envelope, without schemas
)

// An operation is the value of the header pg.op. The first four are Debezium's.
type operation byte

const (
	opRead     operation = 'r' // an existing row, read while the table is copied
	opCreate   operation = 'c'
	opUpdate   operation = 'u'
	opDelete   operation = 'd'
	opTruncate operation = 't' // a tombstone for TRUNCATE, or for a row that a repeated copy lacks
	opRekey    operation = postgres.OperationRekey
)

// A change is what happened to one row.
type change struct {
	op            operation
	before, after row      // nil if there is none, or if PostgreSQL has not sent it
	since         [][]byte // the values of postgres.SinceHeader by partition, or nil
	origin
}

func formatOffsets(offsets []int64) (texts [][]byte) {
	for _, offset := range offsets {
		texts = append(texts, strconv.AppendInt(nil, offset, 10))
	}
	return texts
}

// An origin says where a change comes from: a transaction, or a copy.
type origin struct {
	lsn   pglogrepl.LSN // the WAL position of the commit, or that of the stream in a copy
	index int64         // counts the changes of the transaction from 1; 0 in a copy
	xid   uint32        // PostgreSQL's transaction ID
	time  time.Time
}

// An encoder writes the records of one table, for one list of columns.
type encoder struct {
	fields      []field
	keyIndexes  []int // into fields
	keyForm     string
	keySchemaID int32 // 0 without Avro

	appendKey   func([]byte, row) []byte
	appendValue func([]byte, *change) []byte
	// describeKey writes a key as JSON, for messages.
	describeKey func([]byte, row) []byte

	avroValue    *avroRecord // nil for JSON
	hasSentTypes []bool      // by partition
}

// newEncoder prepares to write rows with the given columns to a table's topic. key names some of them.
func (s *session) newEncoder(ctx context.Context, t *table, columns []column, key []string) (*encoder, error) {
	if err := s.openTopics(ctx, t); err != nil {
		return nil, err
	}
	fields, err := s.fieldsOf(ctx, columns)
	if err != nil {
		return nil, err
	}
	e := &encoder{fields: fields, hasSentTypes: make([]bool, len(t.output.ends))}
	var keyFields []field
	for _, name := range key {
		i := slices.Index(namesOf(columns), name)
		e.keyIndexes = append(e.keyIndexes, i)
		keyFields = append(keyFields, fields[i])
	}
	e.keyForm = describeKeyForm(keyFields, s.Encoding)
	e.describeKey = jsonObject(fields, e.keyIndexes, jsonAppender)
	all := make([]int, len(fields))
	for i := range all {
		all[i] = i
	}
	switch s.Encoding {
	case JSON:
		appendRow := jsonObject(fields, all, jsonAppender)
		e.appendKey = e.describeKey
		e.appendValue = func(dst []byte, c *change) []byte { return appendRow(dst, c.after) }
	case Debezium:
		appendRow := jsonObject(fields, all, debeziumAppender)
		e.appendKey = jsonObject(fields, e.keyIndexes, debeziumAppender)
		e.appendValue = debeziumEnvelope(s.Runner.Name, s.server.database.Name, t.Name, appendRow)
	case Avro:
		avroKey := newAvroKey(t, fields, e.keyIndexes)
		e.avroValue = newAvroValue(t, fields)
		if err := s.register(ctx, avroKey, e.avroValue); err != nil {
			return nil, err
		}
		e.keySchemaID = avroKey.schemaID
		e.appendKey = avroKey.appendRow
		e.appendValue = func(dst []byte, c *change) []byte { return e.avroValue.appendRow(dst, c.after) }
	}
	s.noteKeyForm(t, e.keyForm, e.keySchemaID)
	return e, nil
}

// extraHeaders returns the headers that only some rows need.
func (e *encoder) extraHeaders(r row, partition int32) (headers []kgo.RecordHeader) {
	add := func(key string, value any) {
		encoded, _ := json.Marshal(value) // it consists of strings
		headers = append(headers, kgo.RecordHeader{Key: key, Value: encoded})
	}
	var omitted []string
	for i, value := range r {
		if isOmitted(value) {
			omitted = append(omitted, e.fieldName(i))
		}
	}
	if omitted != nil {
		add(postgres.OmittedHeader, omitted)
	}
	switch {
	case e.avroValue != nil:
		if exact := e.avroValue.replacedValues(r); exact != nil {
			add(postgres.ExactHeader, exact)
		}
	case !e.hasSentTypes[partition]:
		e.hasSentTypes[partition] = true
		types := map[string]string{}
		for _, f := range e.fields {
			types[f.name] = f.typeName
		}
		add(postgres.TypesHeader, types)
	}
	return headers
}

// fieldName returns the name that a column has in records.
func (e *encoder) fieldName(index int) string {
	if e.avroValue != nil {
		return e.avroValue.fields[index].name
	}
	return e.fields[index].name
}

// lacksKey reports whether there is a row, and a column of its key is NULL or was not sent.
func (e *encoder) lacksKey(r row) bool {
	return r != nil && slices.ContainsFunc(e.keyIndexes, func(i int) bool { return r[i] == nil || isOmitted(r[i]) })
}

func (e *encoder) hasSameKey(a, b row) bool {
	for _, i := range e.keyIndexes {
		if string(a[i]) != string(b[i]) {
			return false
		}
	}
	return true
}
