package source

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
)

var errSchemaRejected = errors.New("the registry has rejected a schema")

// An avroRecord is the key or the value of a topic. All fields of a value are optional, so that an
// added column is compatible in both directions.
type avroRecord struct {
	subject  string
	isKey    bool
	fields   []avroField
	schemaID int32 // set by register
}

type avroField struct {
	avroType
	name    string
	column  string // empty unless the schema states it
	sqlType string
	index   int // in a row
}

func newAvroKey(t *table, fields []field, indexes []int) *avroRecord {
	r := &avroRecord{subject: t.Topic + "-key", isKey: true}
	for _, i := range indexes {
		name, _ := t.avroNaming(fields[i].name)
		r.fields = append(r.fields, avroField{avroType: avroKeyType(fields[i]), name: name, index: i})
	}
	return r
}

func newAvroValue(t *table, fields []field) *avroRecord {
	r := &avroRecord{subject: t.Topic + "-value"}
	for i, f := range fields {
		name, isStated := t.avroNaming(f.name)
		value := avroField{avroType: avroTypeOf(f), name: name, sqlType: f.typeName, index: i}
		if isStated {
			value.column = f.name
		}
		r.fields = append(r.fields, value)
	}
	return r
}

func (r *avroRecord) schema() string {
	var fields []map[string]any
	for _, f := range r.fields {
		field := map[string]any{"name": f.name, "type": f.schema}
		if !r.isKey {
			field["type"] = []any{"null", f.schema}
			field["default"] = nil
			field[connector.PostgresTypeProperty] = f.sqlType
		}
		if f.column != "" {
			field[postgres.ColumnNameProperty] = f.column
		}
		fields = append(fields, field)
	}
	record := map[string]any{"type": "record", "name": postgres.LossyAvroName(r.subject), "fields": fields}
	text, _ := json.Marshal(record) // it has no type that can fail
	return string(text)
}

// register sets the schema IDs of records. A new subject gets the compatibility NONE, because the table
// has already changed when its schema is registered.
func (s *Source) register(ctx context.Context, records ...*avroRecord) error {
	registry, err := s.Registry(ctx)
	if err != nil {
		return err
	}
	for _, r := range records {
		if registry.IsNew(ctx, r.subject) {
			// If the registry refuses, an operator has chosen the level.
			err := registry.ChangeSettings(ctx, r.subject, schemas.Settings{Level: "NONE"}, false /* force */)
			if err != nil && rejectionOf(err) == nil {
				return outageError("set the compatibility of "+r.subject, err)
			}
		}
		version, err := registry.Register(ctx, r.subject, schemas.Schema{Text: r.schema()}, false /* normalize */)
		if rejection := rejectionOf(err); rejection != nil {
			rejected := &admin.Error{
				Message: fmt.Sprintf("the registry rejects the schema for %s: %v", r.subject, err),
				Hint:    "remove that cause, and the source continues",
				Err:     errSchemaRejected,
			}
			if rejection.StatusCode == http.StatusConflict {
				rejected.Hint = fmt.Sprintf("run: moldau schema config %s --compatibility NONE",
					humanize.ShellWord(r.subject))
			}
			return rejected
		}
		if err != nil {
			return outageError("register the schema for "+r.subject, err)
		}
		r.schemaID = version.ID
	}
	return nil
}

// outageError drops the hint about an unknown outcome, because the source repeats the request by itself.
func outageError(action string, err error) error { return errors.New(action + ": " + err.Error()) }

// rejectionOf returns the registry's response if a retry would get the same one, or nil.
func rejectionOf(err error) *sr.ResponseError {
	if rejection, ok := errors.AsType[*sr.ResponseError](err); ok && !schemas.IsUnavailable(err) {
		return rejection
	}
	return nil
}

// appendRow encodes a row in the registry's framing: 0, the schema ID, and the fields.
func (r *avroRecord) appendRow(dst []byte, values row) []byte {
	// These are the indexes 0 and 1 of a union, in zigzag encoding.
	const nullBranch, valueBranch = 0, 2
	dst = binary.BigEndian.AppendUint32(append(dst, 0), uint32(r.schemaID))
	for i := range r.fields {
		f := &r.fields[i]
		value := values[f.index]
		if r.isKey {
			dst = f.append(dst, value)
			continue
		}
		value, _ = f.fit(value)
		if value == nil {
			dst = append(dst, nullBranch)
		} else {
			dst = f.append(append(dst, valueBranch), value)
		}
	}
	return dst
}

// replacedValues returns by field the texts that appendRow cannot write exactly, or nil.
func (r *avroRecord) replacedValues(values row) (texts map[string]string) {
	for i := range r.fields {
		f := &r.fields[i]
		value := values[f.index]
		if _, isReplaced := f.fit(value); !isReplaced {
			continue
		}
		if texts == nil {
			texts = map[string]string{}
		}
		texts[f.name] = string(value)
	}
	return texts
}
