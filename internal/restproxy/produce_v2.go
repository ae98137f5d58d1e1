package restproxy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/twmb/franz-go/pkg/kgo"
)

type v2Request struct {
	Records       list[v2Record] `json:"records"`
	KeySchema     string         `json:"key_schema"`
	KeySchemaID   *int32         `json:"key_schema_id"`
	ValueSchema   string         `json:"value_schema"`
	ValueSchemaID *int32         `json:"value_schema_id"`
}

// v2Record has the headers and the timestamp of Strimzi's bridge, which Confluent's v2 lacks.
type v2Record struct {
	Key       jsontext.Value `json:"key"`
	Value     jsontext.Value `json:"value"`
	Headers   jsontext.Value `json:"headers"`
	Partition *int32         `json:"partition"`
	Timestamp *int64         `json:"timestamp"`
}

type v2Response struct {
	Offsets       []v2Offset `json:"offsets"`
	KeySchemaID   *int       `json:"key_schema_id"`
	ValueSchemaID *int       `json:"value_schema_id"`
	Failure       *apiError  `json:",embed"`
}

type v2Offset struct {
	Partition *int32  `json:"partition"`
	Offset    *int64  `json:"offset"`
	Code      *int    `json:"error_code"`
	Error     *string `json:"error"`
}

// v2Format returns the format of keys and values that a media type selects, by its name in v3.
func v2Format(media string) (string, error) {
	name := strings.TrimSuffix(strings.TrimPrefix(media, "application/vnd.kafka."), ".v2+json")
	switch {
	case media == mediaJSON:
		return "JSON", nil
	case media == mediaV2:
		return "BINARY", nil
	case media != "application/vnd.kafka."+name+".v2+json":
	case name == "text":
		return "STRING", nil
	case name == "json", name == "binary", isSchemaFormat(strings.ToUpper(name)):
		return strings.ToUpper(name), nil
	}
	return "", errorf(http.StatusUnsupportedMediaType, "the Content-Type must be "+
		"application/vnd.kafka.FORMAT.v2+json, where FORMAT is json, binary, text, avro, protobuf or jsonschema")
}

// produceV2 writes nothing unless it can convert all records.
func (rq *request) produceV2() error {
	if err := rq.authorizeWrite(); err != nil {
		return err
	}
	format, err := v2Format(rq.contentType())
	if err != nil {
		return err
	}
	partition, err := rq.pathPartition()
	if err != nil {
		return err
	}
	var body v2Request
	if err := rq.decodeBody(&body); err != nil {
		return err
	}
	if err := body.check(format, partition); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	p, err := rq.newProducer(ctx)
	if err != nil {
		return err
	}
	keys, err := p.resolve(ctx, newV2Choice(format, "key", body.KeySchema, body.KeySchemaID))
	if err != nil {
		return err
	}
	values, err := p.resolve(ctx, newV2Choice(format, "value", body.ValueSchema, body.ValueSchemaID))
	if err != nil {
		return err
	}
	var records []*kgo.Record
	err = rq.compute(ctx, func() error {
		records, err = body.build(ctx, p, partition, keys.encoder, values.encoder)
		return err
	})
	if err != nil {
		return err
	}
	failures, err := p.write(ctx, records)
	if err != nil {
		return err
	}
	resp := v2Response{
		Offsets:       v2Offsets(records, failures),
		KeySchemaID:   keys.schemaID,
		ValueSchemaID: values.schemaID,
		Failure:       summarize(failures, "records"),
	}
	rq.respondToFailure(resp.Failure, resp)
	return nil
}

// newV2Choice treats a key or value without a schema as JSON. If the format needs a schema, check has
// made sure that all of them are null.
func newV2Choice(format, part, schema string, id *int32) formatChoice {
	if schema == "" && id == nil && isSchemaFormat(format) {
		format = "JSON"
	}
	choice := formatChoice{part: part, format: format, schema: schema}
	if id != nil {
		choice.schema = "" // clients send both once they know the ID
		choice.id = int(*id)
		choice.hasID = true
	}
	return choice
}

func (body *v2Request) check(format string, partition *int32) error {
	if len(body.Records) == 0 {
		return errorf(http.StatusUnprocessableEntity, "the body must have a list of records that is not empty")
	}
	lacksKeySchema := isSchemaFormat(format) && body.KeySchema == "" && body.KeySchemaID == nil
	lacksValueSchema := isSchemaFormat(format) && body.ValueSchema == "" && body.ValueSchemaID == nil
	for i, r := range body.Records {
		switch {
		case lacksKeySchema && !isNull(r.Key):
			return errorf(codeNoKeySchema, "records[%d] has a key, which needs key_schema or key_schema_id", i)
		case lacksValueSchema && !isNull(r.Value):
			return errorf(codeNoValueSchema, "records[%d] has a value, which needs value_schema or value_schema_id", i)
		case partition != nil && r.Partition != nil && *r.Partition != *partition:
			return badRequest("records[%d] names another partition than the path", i)
		}
	}
	return nil
}

func (body *v2Request) build(
	ctx context.Context, p *producer, partition *int32, keys, values encoder,
) (records []*kgo.Record, err error) {
	records = make([]*kgo.Record, len(body.Records))
	for i, r := range body.Records {
		records[i], err = p.build(ctx, draft{
			key:          r.Key,
			value:        r.Value,
			headers:      r.Headers,
			keyEncoder:   keys,
			valueEncoder: values,
			partition:    cmp.Or(partition, r.Partition),
			timestamp:    r.Timestamp,
		})
		if err != nil {
			return nil, within(fmt.Sprintf("records[%d]", i), err)
		}
	}
	return records, nil
}

func v2Offsets(records []*kgo.Record, failures []*apiError) []v2Offset {
	offsets := make([]v2Offset, len(records))
	for i, r := range records {
		offsets[i] = v2Offset{Partition: &r.Partition, Offset: &r.Offset}
		if f := failures[i]; f != nil {
			offsets[i] = v2Offset{Code: &f.Code, Error: &f.Message}
		}
	}
	return offsets
}
