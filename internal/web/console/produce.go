package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/proto/partitioning"
	"github.com/moldau/moldau/streams/serde/registry"
)

// newRecord is a record to produce.
type newRecord struct {
	Name        string // of the topic
	Partition   *int32 // nil: by key
	Partitioner string // the hash of the key; empty for the one that the topic's keys fit
	Key, Value  input
	Headers     []struct{ Key, Value string }
	Original    *original // the record to resend, if any
}

// input is a key or value as the user has entered it.
type input struct {
	// Format is a recordjson.Format, "null", or "original" for the exact bytes of the resent
	// record.
	Format string
	Text   string
	// Schema is an ID. The default is the latest schema of the topic. Message is a Protobuf type in
	// it.
	Schema, Message string
	// IsEdit means that the user has changed only the text of a resent key or value, and not its format.
	IsEdit bool
}

// original names a stored record.
type original struct {
	Name        string // of the topic
	Partition   int32
	Offset      int64
	KeepHeaders bool
}

func (c *Console) produce(ctx context.Context, s *session, req newRecord) (any, error) {
	details, err := s.admin.TopicDetails(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	if err := checkPartition(details[req.Name], req.Partition); err != nil {
		return nil, err
	}
	r, err := c.buildRecord(ctx, s, req)
	if err != nil {
		return nil, err
	}
	if req.Partition == nil && r.Key != nil {
		hash, err := c.choosePartitioner(ctx, s, req)
		if err != nil {
			return nil, err
		}
		req.Partition = new(hash.Partition(r.Key, int32(len(details[req.Name].Partitions))))
	}
	// The producer gives up before the HTTP request does, and has room for a record as large as its
	// body.
	options := append(slices.Clip(s.options), kgo.RecordDeliveryTimeout(requestTimeout/2),
		kgo.ProducerBatchMaxBytes(2*bodyBytesMax), kgo.ProducerLinger(0))
	if req.Partition != nil {
		r.Partition = *req.Partition
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	producer, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	defer context.AfterFunc(ctx, producer.Close)() // a record in flight ignores its context
	err = producer.ProduceSync(ctx, r).FirstErr()
	if err != nil && ctx.Err() != nil {
		return nil, context.DeadlineExceeded
	}
	if err != nil {
		return nil, s.admin.ExplainInvalidRecord(ctx, req.Name, admin.TranslateFor(err, req.Name))
	}
	return map[string]any{"partition": r.Partition, "offset": r.Offset}, nil
}

func (c *Console) choosePartitioner(ctx context.Context, s *session, req newRecord) (partitioning.Hash, error) {
	if hash, ok := partitioning.ParseHash(req.Partitioner); ok {
		return hash, nil
	}
	if req.Partitioner != "" {
		return 0, invalidf("unknown partitioner %q", req.Partitioner)
	}
	release, err := acquire(ctx, c.scans, s.user)
	if err != nil {
		return 0, err
	}
	defer release()
	hash, err := s.admin.DetectPartitioner(ctx, req.Name)
	if errors.Is(err, admin.ErrUnknownPartitioner) {
		return hash, &admin.Error{Message: err.Error(), Hint: "choose their hash in the field Partitioner"}
	}
	return hash, err
}

func (c *Console) buildRecord(ctx context.Context, s *session, req newRecord) (*kgo.Record, error) {
	usesOriginal := req.Key.Format == "original" || req.Value.Format == "original"
	if usesOriginal && req.Original == nil { // a null value would be a tombstone
		return nil, invalidf(`the format "original" needs a record to resend`)
	}
	release, err := acquire(ctx, c.scans, s.user) // both reading and encoding can take much memory
	if err != nil {
		return nil, err
	}
	defer release()
	r := &kgo.Record{Topic: req.Name}
	old := &kgo.Record{}
	if req.Original != nil {
		if old, err = req.Original.read(ctx, s.admin); err != nil {
			return nil, err
		}
		if req.Original.KeepHeaders {
			r.Headers = old.Headers
		}
	}
	for _, h := range req.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: []byte(h.Value)})
	}
	if req.Original != nil && req.Original.Name != req.Name {
		if err := req.adaptToTopic(ctx, s, old); err != nil {
			return nil, invalidf("%v", err)
		}
	}
	encoder := recordjson.Encoder{Topic: req.Name, Schemas: s.schemas}
	r.Key, encoder.Key = req.Key.resolve(old.Key)
	r.Value, encoder.Value = req.Value.resolve(old.Value)
	if err := encoder.EncodeText(ctx, r); err != nil {
		return nil, invalidf("%v", err)
	}
	return r, nil
}

// adaptToTopic gives a record that is resent to another topic the schemas of that one, if it has any.
func (req *newRecord) adaptToTopic(ctx context.Context, s *session, old *kgo.Record) error {
	target := recordjson.Encoder{Topic: req.Name, Schemas: s.schemas}
	decoded := (&recordjson.Decoder{Schemas: s.schemas}).Decode(ctx, old)
	err := target.UseTopicSchemas(ctx)
	if registry.IsForbidden(err) && decoded.Key.Schema == "" && decoded.Value.Schema == "" {
		return nil // the user may write to the topic without seeing its schemas
	}
	if err != nil {
		return err
	}
	return errors.Join(req.Key.adapt(decoded.Key, target.Key), req.Value.adapt(decoded.Value, target.Value))
}

func (in *input) adapt(old recordjson.Field, target recordjson.Encoding) error {
	isUnchanged := in.Format == "original" && old.Bytes != nil
	if !target.Format.HasSchema() || (!isUnchanged && !in.IsEdit) {
		return nil
	}
	if old.Format == recordjson.Base64 {
		return errors.New("the record has binary data where the topic has a schema")
	}
	text := in.Text
	if isUnchanged {
		text = string(old.Readable())
	}
	if old.Format == recordjson.Text {
		quoted, _ := json.Marshal(text) // a string cannot fail
		text = string(quoted)
	}
	*in = input{Format: string(target.Format), Text: text}
	return nil
}

// resolve returns the data of the input and how to encode it.
func (in input) resolve(old []byte) ([]byte, recordjson.Encoding) {
	switch in.Format {
	case "", "null":
		return nil, recordjson.Encoding{}
	case "original":
		return old, recordjson.Encoding{}
	}
	schema := registry.Selector{ID: in.Schema, Message: in.Message}
	return []byte(in.Text), recordjson.Encoding{Format: recordjson.Format(in.Format), Schema: schema}
}

// read returns the whole record, with its own copy of the data.
func (o *original) read(ctx context.Context, cl *admin.Client) (*kgo.Record, error) {
	result := admin.ScanRecords(ctx, cl, admin.Scan[*kgo.Record]{
		Topic:     o.Name,
		Ranges:    map[int32]admin.OffsetRange{o.Partition: {Start: o.Offset, End: o.Offset + 1}},
		Isolation: admin.ReadUncommitted,
		Limit:     1,
		Budget:    scanBudget,
		Match: func(r admin.Record) (*kgo.Record, bool) {
			copied := r.ToKafka(o.Name)
			copied.Key = bytes.Clone(copied.Key)
			copied.Value = bytes.Clone(copied.Value)
			for i, h := range copied.Headers {
				copied.Headers[i].Value = bytes.Clone(h.Value)
			}
			return copied, r.IsComplete() && copied.Offset == o.Offset
		},
	})
	if err := result.Errors[o.Partition]; err != nil {
		return nil, fmt.Errorf("cannot read the record to resend: %w", err)
	}
	if len(result.Matches) == 0 {
		return nil, invalidf("the record no longer exists, or is too large for the console")
	}
	return result.Matches[0], nil
}
