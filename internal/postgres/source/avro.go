package source

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/admin/schemas"
	"github.com/moldau/moldau/internal/postgres"
)

// An avroRecord is the key or the value of a topic. All fields of a value are optional, so that an
// added column is compatible in both directions.
type avroRecord struct {
	topic   string
	isKey   bool
	columns []column
	indexes []int // into columns
}

var notInAvroName = regexp.MustCompile(`[^A-Za-z0-9_]`)

// avroName replaces the characters that Avro does not allow. If that gives two columns one name,
// the schema is invalid, and the source stops when the registry rejects it.
func avroName(name string) string {
	if isDigit(name[0]) {
		name = "_" + name
	}
	return notInAvroName.ReplaceAllString(name, "_")
}

func (r avroRecord) subject() string {
	if r.isKey {
		return r.topic + "-key"
	}
	return r.topic + "-value"
}

func (r avroRecord) schema() ([]byte, error) {
	var fields []map[string]any
	for _, index := range r.indexes {
		name, _ := avroType(r.columns[index])
		field := map[string]any{"name": avroName(r.columns[index].Name), "type": name}
		if !r.isKey {
			field["type"] = []string{"null", name}
			field["default"] = nil
		}
		fields = append(fields, field)
	}
	return json.Marshal(map[string]any{"type": "record", "name": avroName(r.subject()), "fields": fields})
}

func (s *Source) register(ctx context.Context, r avroRecord) (id int32, err error) {
	text, err := r.schema()
	if err != nil {
		return 0, err
	}
	registry, err := s.Registry(ctx)
	if err != nil {
		return 0, err
	}
	version, err := registry.Register(ctx, r.subject(), schemas.Schema{Text: string(text)}, false /* normalize */)
	if _, isRejected := errors.AsType[*sr.ResponseError](err); isRejected && !schemas.IsUnavailable(err) {
		return 0, postgres.Stopf("if the columns have changed on purpose, relax the subject's compatibility: "+
			"see moldau schema config --help", "the registry rejects the schema for %s: %v", r.subject(), err)
	}
	if err != nil {
		return 0, fmt.Errorf("register the schema for %s: %w", r.subject(), err)
	}
	return version.ID, nil
}

// avroHeader returns the registry's framing: 0, then the ID.
func avroHeader(schemaID int32) []byte {
	return binary.BigEndian.AppendUint32([]byte{0}, uint32(schemaID))
}

// appender returns a function that encodes a row, given as the text of each column with nil for
// NULL.
func (r avroRecord) appender(schemaID int32) func([]byte, row) []byte {
	// These are the indexes 0 and 1 of a union, in zigzag encoding.
	const nullBranch, valueBranch = 0, 2
	header := avroHeader(schemaID)
	appenders := make([]appender, len(r.indexes))
	for i, index := range r.indexes {
		_, appenders[i] = avroType(r.columns[index])
	}
	return func(dst []byte, values row) []byte {
		dst = append(dst, header...)
		for i, index := range r.indexes {
			switch {
			case r.isKey:
				dst = appenders[i](dst, values[index])
			case values[index] == nil:
				dst = append(dst, nullBranch)
			default:
				dst = appenders[i](append(dst, valueBranch), values[index])
			}
		}
		return dst
	}
}

// avroType returns a column's Avro type, and the function that encodes its text. Numerics and times
// are strings, because Avro's logical types cannot hold values such as NaN and infinity.
func avroType(c column) (name string, _ appender) {
	if c.IsArray {
		return "string", appendAvroString
	}
	switch c.Base {
	case pgtype.BoolOID:
		return "boolean", appendAvroBool
	case pgtype.Int2OID, pgtype.Int4OID:
		return "int", appendAvroInteger
	case pgtype.Int8OID, pgtype.OIDOID:
		return "long", appendAvroInteger
	case pgtype.Float4OID:
		return "float", appendAvroFloat
	case pgtype.Float8OID:
		return "double", appendAvroDouble
	case pgtype.ByteaOID:
		return "bytes", appendAvroBytes
	case pgtype.TimestampOID, pgtype.TimestamptzOID:
		return "string", appendAvroTimestamp
	}
	return "string", appendAvroString
}

func appendAvroString(dst, text []byte) []byte {
	dst = binary.AppendVarint(dst, int64(len(text)))
	return append(dst, text...)
}

func appendAvroTimestamp(dst, text []byte) []byte {
	var buffer [40]byte
	return appendAvroString(dst, appendISOTimestamp(buffer[:0], text))
}

func appendAvroBool(dst, text []byte) []byte {
	if string(text) == "t" {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendAvroInteger(dst, text []byte) []byte {
	n, _ := strconv.ParseInt(string(text), 10, 64) // PostgreSQL has printed it
	return binary.AppendVarint(dst, n)
}

func appendAvroFloat(dst, text []byte) []byte {
	f, _ := strconv.ParseFloat(string(text), 32) // it also reads NaN and Infinity
	return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
}

func appendAvroDouble(dst, text []byte) []byte {
	f, _ := strconv.ParseFloat(string(text), 64) // it also reads NaN and Infinity
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f))
}

func appendAvroBytes(dst, text []byte) []byte {
	dst = binary.AppendVarint(dst, int64(len(text)/2-1)) // two hex digits per byte, after \x
	return appendBytea(dst, text)
}

// appendBytea appends the bytes of a text form such as \x00ff.
func appendBytea(dst, text []byte) []byte {
	dst, _ = hex.AppendDecode(dst, bytes.TrimPrefix(text, []byte(`\x`))) // the session has bytea_output=hex
	return dst
}
