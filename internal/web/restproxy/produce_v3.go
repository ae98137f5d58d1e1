package restproxy

import (
	"context"
	"encoding/json/jsontext"
	"net/http"
	"strings"
	"time"
)

// v3Record is a record to produce in v3 of Confluent's REST Proxy API.
type v3Record struct {
	Partition *jsonInt32     `json:"partition_id"`
	Headers   jsontext.Value `json:"headers"`
	Key       v3Data         `json:"key"`
	Value     v3Data         `json:"value"`
	Timestamp *time.Time     `json:"timestamp"`
}

// v3Data is a key or a value.
type v3Data struct {
	Type     string         `json:"type"`
	Subject  string         `json:"subject"`
	Strategy string         `json:"subject_name_strategy"`
	ID       *jsonInt32     `json:"schema_id"`
	Version  *jsonInt32     `json:"schema_version"`
	Schema   string         `json:"schema"`
	Data     jsontext.Value `json:"data"`
}

type v3Result struct {
	Code      int            `json:"error_code"` // 200 after a success
	ClusterID string         `json:"cluster_id"`
	Topic     string         `json:"topic_name"`
	Partition int32          `json:"partition_id"`
	Offset    int64          `json:"offset"`
	Timestamp time.Time      `json:"timestamp"`
	Key       *v3DataSummary `json:"key,omitzero"`
	Value     *v3DataSummary `json:"value,omitzero"`
}

type v3DataSummary struct {
	Type    string `json:"type"`
	Size    int    `json:"size"`
	Subject string `json:"subject,omitzero"`
	ID      *int   `json:"schema_id,omitzero"`
	Version int    `json:"schema_version,omitzero"`
}

// v3Entry follows one JSON object of a request from its text to its outcome.
type v3Entry struct {
	text         jsontext.Value
	parsed       v3Record
	keys, values resolvedFormat
	record       outgoing
	failure      *apiError
}

// produceV3 takes a sequence of JSON objects, and responds with one line for each. Each record succeeds or
// fails by itself.
func (rq *request) produceV3() error {
	if cluster := rq.r.PathValue("cluster"); cluster != rq.proxy.opt.ClusterID {
		return errorf(http.StatusNotFound, "the ID of this cluster is %s, not %.60q", rq.proxy.opt.ClusterID, cluster)
	}
	if err := rq.beginProduce(); err != nil {
		return err
	}
	if err := rq.requireJSON(); err != nil {
		return err
	}
	if rq.r.ContentLength < 0 { // unknown, so the client may keep sending
		return rq.produceStream()
	}
	body, err := rq.readBody()
	if err != nil {
		return err
	}
	var entries []v3Entry
	err = rq.compute(rq.ctx, func() error {
		entries, err = splitEntries(body)
		return err
	})
	if err != nil {
		return err
	}
	lines, failure, err := rq.produceEntries(entries)
	if err != nil {
		return err
	}
	rq.writeHeader(rq.statusAfter(failure), mediaJSON)
	_, _ = rq.w.Write(lines) // an error means that the client has gone
	return nil
}

// produceEntries returns the lines of the response, and a failure if any record has one. An error means
// that nothing was written.
func (rq *request) produceEntries(entries []v3Entry) (lines []byte, failure *apiError, err error) {
	ctx, cancel := context.WithTimeout(rq.ctx, operationTimeout)
	defer cancel()
	defer rq.returnClient() // newProducer borrows a Kafka client, which an idle stream must not keep
	p, err := rq.newProducer(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := p.buildEntries(ctx, entries); err != nil {
		return nil, nil, err
	}
	var records []outgoing
	for i := range entries {
		if entries[i].failure == nil {
			records = append(records, entries[i].record)
		}
	}
	if err := p.write(ctx, records); err != nil {
		return nil, nil, err
	}
	for i := range entries {
		e := &entries[i]
		if e.failure == nil {
			// records has the outcomes of the valid entries, in their order.
			e.record = records[0]
			e.failure = e.record.failure
			records = records[1:]
		}
		if failure == nil {
			failure = e.failure
		}
		lines = append(appendJSON(lines, e.outcome(rq.proxy.opt.ClusterID, p.topic.name)), "\r\n"...)
	}
	return lines, failure, nil
}

// buildEntries gives each entry a record or a failure. It holds no CPU while it waits for the registry.
func (p *producer) buildEntries(ctx context.Context, entries []v3Entry) error {
	forEachValid := func(step func(*v3Entry) error) error {
		for i := range entries {
			e := &entries[i]
			if e.failure != nil {
				continue
			}
			if err := step(e); err != nil {
				e.failure = toAPIError(err)
			}
		}
		return ctx.Err()
	}
	parse := func(e *v3Entry) error {
		if e.text.Kind() != '{' {
			return badRequest("a record must be a JSON object; several records follow each other without an array")
		}
		return unmarshal(e.text, &e.parsed)
	}
	resolve := func(e *v3Entry) (err error) {
		if e.keys, err = p.resolveV3(ctx, "key", e.parsed.Key); err != nil {
			return err
		}
		e.values, err = p.resolveV3(ctx, "value", e.parsed.Value)
		return err
	}
	build := func(e *v3Entry) (err error) {
		e.record, err = p.build(ctx, e.draft())
		return err
	}
	if err := p.rq.compute(ctx, func() error { return forEachValid(parse) }); err != nil {
		return err
	}
	if err := forEachValid(resolve); err != nil {
		return err
	}
	return p.rq.compute(ctx, func() error { return forEachValid(build) })
}

func (p *producer) resolveV3(ctx context.Context, part string, d v3Data) (resolvedFormat, error) {
	choice := formatChoice{
		part:     part,
		format:   strings.ToUpper(d.Type),
		subject:  d.Subject,
		strategy: d.Strategy,
		schema:   d.Schema,
	}
	if d.ID != nil {
		choice.id = int(*d.ID)
		choice.hasID = true
	}
	if d.Version != nil {
		if *d.Version < 1 {
			return resolvedFormat{}, badRequest("%s: schema_version must be positive", part)
		}
		choice.version = int(*d.Version)
	}
	if choice == (formatChoice{part: part}) && isNull(d.Data) {
		choice.format = "BINARY" // an absent key or value needs no schema
	}
	return p.resolve(ctx, choice)
}

func (e *v3Entry) draft() draft {
	d := draft{
		key:          e.parsed.Key.Data,
		value:        e.parsed.Value.Data,
		headers:      e.parsed.Headers,
		keyEncoder:   e.keys.encoder,
		valueEncoder: e.values.encoder,
		partition:    (*int32)(e.parsed.Partition),
	}
	if e.parsed.Timestamp != nil {
		d.timestamp = new(e.parsed.Timestamp.UnixMilli())
	}
	return d
}

func (e *v3Entry) outcome(clusterID, topic string) any {
	if e.failure != nil {
		return e.failure
	}
	return v3Result{
		Code:      http.StatusOK,
		ClusterID: clusterID,
		Topic:     topic,
		Partition: e.record.partition,
		Offset:    int64(e.record.Offset),
		Timestamp: time.UnixMilli(int64(e.record.Timestamp)).UTC(),
		Key:       e.keys.summarize(e.record.Key),
		Value:     e.values.summarize(e.record.Value),
	}
}

func (f resolvedFormat) summarize(data []byte) *v3DataSummary {
	if data == nil {
		return nil
	}
	return &v3DataSummary{Type: f.name, Size: len(data), Subject: f.subject, ID: f.schemaID, Version: f.version}
}
