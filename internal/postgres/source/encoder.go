package source

import (
	"context"
	"time"

	"github.com/jackc/pglogrepl"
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
	opTruncate operation = 't' // a tombstone for TRUNCATE, or before a repeated copy
)

// A change is what happened to one row.
type change struct {
	op            operation
	before, after row // nil if there is none, or if PostgreSQL has not sent it
	origin
}

// An origin says where a change comes from: a transaction, or the snapshot of a copy.
type origin struct {
	lsn   pglogrepl.LSN // the WAL position of the commit or the snapshot
	index int64         // counts the changes of the transaction from 1; 0 in a copy
	xid   uint32        // PostgreSQL's transaction ID
	time  time.Time
}

// An encoder writes the records of one table, for one list of columns.
type encoder struct {
	appendKey   func([]byte, row) []byte
	appendValue func([]byte, *change) []byte
	// describeKey writes a key as JSON, for messages.
	describeKey func([]byte, row) []byte
	keyIndexes  []int
	keySchemaID int32 // 0 without Avro
	// keyPrefix starts all keys. A key in the topic that lacks it has another format or schema.
	keyPrefix []byte
}

// newEncoder returns an encoder for rows with the given columns. They must include the primary key,
// which every copied table has. A change from before an ADD COLUMN lacks the last columns of the
// table.
func (s *Source) newEncoder(ctx context.Context, t *table, database string, columns []column) (*encoder, error) {
	all := make([]int, len(columns))
	for i := range all {
		all[i] = i
	}
	e := &encoder{keyIndexes: t.Definition.keyIndexes()}
	e.describeKey = jsonObject(columns, e.keyIndexes, jsonAppender)
	appendRow := jsonObject(columns, all, jsonAppender)
	e.appendKey = e.describeKey
	e.keyPrefix = appendString([]byte("{"), []byte(columns[e.keyIndexes[0]].Name))
	e.appendValue = func(dst []byte, c *change) []byte { return appendRow(dst, c.after) }

	switch s.Encoding {
	case Debezium:
		e.appendKey = jsonObject(columns, e.keyIndexes, debeziumAppender)
		e.appendValue = debeziumEnvelope(s.Runner.Name, database, t.Name, jsonObject(columns, all, debeziumAppender))
	case Avro:
		key := avroRecord{topic: t.topic, isKey: true, columns: columns, indexes: e.keyIndexes}
		value := avroRecord{topic: t.topic, columns: columns, indexes: all}
		var err error
		if e.keySchemaID, err = s.register(ctx, key); err != nil {
			return nil, err
		}
		valueSchemaID, err := s.register(ctx, value)
		if err != nil {
			return nil, err
		}
		e.appendKey = key.appender(e.keySchemaID)
		e.keyPrefix = avroHeader(e.keySchemaID)
		appendRow = value.appender(valueSchemaID) // e.appendValue calls this variable
	}
	return e, nil
}

func (e *encoder) hasSameKey(a, b row) bool {
	for _, i := range e.keyIndexes {
		if string(a[i]) != string(b[i]) {
			return false
		}
	}
	return true
}
