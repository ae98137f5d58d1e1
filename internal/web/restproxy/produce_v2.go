package restproxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// v2Request is the body of a produce request in v2 of Confluent's REST Proxy API.
type v2Request struct {
	Records       list[v2Record] `json:"records"`
	KeySchema     string         `json:"key_schema"`
	KeySchemaID   *jsonInt32     `json:"key_schema_id"`
	ValueSchema   string         `json:"value_schema"`
	ValueSchemaID *jsonInt32     `json:"value_schema_id"`

	text []byte // the whole body
}

// v2Record has the headers and the timestamp of Strimzi's bridge, which Confluent's v2 lacks.
type v2Record struct {
	Key       span       `json:"key"`
	Value     span       `json:"value"`
	Headers   span       `json:"headers"`
	Partition *jsonInt32 `json:"partition"`
	Timestamp *jsonInt64 `json:"timestamp"`
}

// span locates a JSON value in the body, which saves copying it. It is empty for an absent value.
type span struct{ start, end int32 }

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (s *span) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	value, err := d.ReadValue()
	s.end = int32(d.InputOffset())
	s.start = s.end - int32(len(value))
	return err
}

func (req *v2Request) at(s span) jsontext.Value { return req.text[s.start:s.end:s.end] }

// v2Response is a response without its list of offsets.
type v2Response struct {
	KeySchemaID   *int      `json:"key_schema_id"`
	ValueSchemaID *int      `json:"value_schema_id"`
	Failure       *apiError `json:",embed"`
}

func (rq *request) readV2Request() (body *v2Request, err error) {
	body = &v2Request{}
	if body.text, err = rq.readBody(); err != nil {
		return nil, err
	}
	err = rq.compute(rq.ctx, func() error {
		// Each record begins with a brace.
		estimate := min(bytes.Count(body.text, []byte("{")), recordsMax)
		body.Records = make(list[v2Record], 0, estimate)
		return unmarshal(body.text, body)
	})
	return body, err
}

// v2Format returns the format of keys and values that a media type selects, by its name in v3.
func v2Format(media string) (string, error) {
	name := strings.TrimSuffix(strings.TrimPrefix(media, "application/vnd.kafka."), ".v2+json")
	switch {
	case media == mediaJSON:
		return "JSON", nil
	case media == mediaV2:
		return "BINARY", nil
	case media != "application/vnd.kafka."+name+".v2+json": // the prefix or the suffix is missing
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
	if err := rq.beginProduce(); err != nil {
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
	body, err := rq.readV2Request()
	if err != nil {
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
	// resolve may wait for the schema registry, so it runs outside compute.
	keys, err := p.resolve(ctx, newV2Choice(format, "key", body.KeySchema, body.KeySchemaID))
	if err != nil {
		return err
	}
	values, err := p.resolve(ctx, newV2Choice(format, "value", body.ValueSchema, body.ValueSchemaID))
	if err != nil {
		return err
	}
	var records []outgoing
	err = rq.compute(ctx, func() error {
		records, err = body.build(ctx, p, partition, keys.encoder, values.encoder)
		return err
	})
	if err != nil {
		return err
	}
	if err := p.write(ctx, records); err != nil {
		return err
	}
	var failures []*apiError
	for i := range records {
		if records[i].failure != nil {
			failures = append(failures, records[i].failure)
		}
	}
	resp := v2Response{
		KeySchemaID:   keys.schemaID,
		ValueSchemaID: values.schemaID,
		Failure:       summarize(failures, len(records), "records"),
	}
	rq.respondWithText(rq.statusAfter(resp.Failure), resp.encode(records))
	return nil
}

// newV2Choice describes the keys or the values of a request, as part says. It treats them as JSON
// if their format needs a schema and has none: v2Request.check has made sure that all are null.
func newV2Choice(format, part, schema string, id *jsonInt32) formatChoice {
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

func (req *v2Request) check(format string, partition *int32) error {
	if len(req.Records) == 0 {
		return unprocessable("the body must have a list of records that is not empty")
	}
	lacksKeySchema := isSchemaFormat(format) && req.KeySchema == "" && req.KeySchemaID == nil
	lacksValueSchema := isSchemaFormat(format) && req.ValueSchema == "" && req.ValueSchemaID == nil
	for i, r := range req.Records {
		switch {
		case lacksKeySchema && !isNull(req.at(r.Key)):
			return errorf(codeNoKeySchema, "records[%d] has a key, which needs key_schema or key_schema_id", i)
		case lacksValueSchema && !isNull(req.at(r.Value)):
			return errorf(codeNoValueSchema, "records[%d] has a value, which needs value_schema or value_schema_id", i)
		case partition != nil && r.Partition != nil && int32(*r.Partition) != *partition:
			return unprocessable("records[%d] names another partition than the path", i)
		}
	}
	return nil
}

func (req *v2Request) build(
	ctx context.Context, p *producer, partition *int32, keys, values encoder,
) (records []outgoing, err error) {
	records = make([]outgoing, len(req.Records))
	for i, r := range req.Records {
		records[i], err = p.build(ctx, draft{
			key:          req.at(r.Key),
			value:        req.at(r.Value),
			headers:      req.at(r.Headers),
			keyEncoder:   keys,
			valueEncoder: values,
			partition:    cmp.Or(partition, (*int32)(r.Partition)),
			timestamp:    (*int64)(r.Timestamp),
		})
		if err != nil {
			return nil, within(fmt.Sprintf("records[%d]", i), err)
		}
	}
	return records, nil
}

// encode writes the offsets itself, because reflection would take a sixth of the time of a request.
func (resp v2Response) encode(records []outgoing) []byte {
	const bytesPerRecord = 80
	b := append(make([]byte, 0, bytesPerRecord*(len(records)+1)), `{"offsets":[`...)
	for i := range records {
		r := &records[i]
		if i > 0 {
			b = append(b, ',')
		}
		if f := r.failure; f != nil {
			b = fmt.Appendf(b, `{"partition":null,"offset":null,"error_code":%d,"error":%s}`,
				f.Code, appendJSON(nil, f.Message))
			continue
		}
		b = strconv.AppendInt(append(b, `{"partition":`...), int64(r.partition), 10)
		b = strconv.AppendInt(append(b, `,"offset":`...), int64(r.Offset), 10)
		b = append(b, `,"error_code":null,"error":null}`...)
	}
	otherMembers := appendJSON(nil, resp)[len("{"):]
	return append(append(b, "],"...), otherMembers...)
}
