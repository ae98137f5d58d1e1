package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/streams/serde"
)

// transformer turns input records into the records to write.
type transformer struct {
	options  *Options
	decoder  recordjson.Decoder
	outputs  *destinations
	rejects  *destinations // in the source cluster
	isLocal  bool          // the outputs are in the source cluster too
	mappings []recordjson.Mapped

	isSelecting bool // see requireMode
	modeNeed    modeNeed
}

// recordError means that one record cannot be processed, whereas others can.
type recordError struct{ error }

func (e recordError) Unwrap() error { return e.error }

// newTransformer checks the topics whose names are known.
func (p *Pipe) newTransformer(ctx context.Context, c clusters) (*transformer, error) {
	o := &p.options
	schemas := o.Source.Schemas(ctx)
	const failedLookupsMax = 64 // binary data must not cost a request for each record
	t := &transformer{
		options: o,
		decoder: recordjson.Decoder{
			Key:              o.KeyFormat,
			Value:            o.ValueFormat,
			Schemas:          schemas,
			FailedLookupsMax: failedLookupsMax,
		},
		outputs: &destinations{client: c.target, schemas: schemas, takesLargeRecords: p.hasLargeRecords},
		rejects: &destinations{client: c.source, takesLargeRecords: p.hasLargeRecords},
		isLocal: c.areOne(),
	}
	t.outputs.template.IsPlain = o.IsPlain
	t.outputs.template.IsForeign = !t.isLocal
	if !t.isLocal {
		t.outputs.schemas = o.Target.Schemas(ctx)
	}
	if o.Mapping.MaySelect() {
		if err := t.requireMode(ctx); err != nil {
			return nil, err
		}
	}
	if err := t.requireDestinations(ctx); err != nil {
		return nil, err
	}
	return t, t.requireTopic(ctx, t.rejects, o.Rejects)
}

func (t *transformer) requireDestinations(ctx context.Context) error {
	o := t.options
	known := append([]string{o.To}, o.Destinations...)
	if o.To == "" && !o.Mapping.MayRoute() {
		known = o.Topics
	}
	for _, topic := range known {
		if err := t.requireTopic(ctx, t.outputs, topic); err != nil {
			return err
		}
	}
	return nil
}

// requireTopic accepts the empty name.
func (t *transformer) requireTopic(ctx context.Context, ds *destinations, topic string) error {
	if topic == "" {
		return nil
	}
	d, err := ds.get(ctx, topic, time.Now())
	switch {
	case err != nil:
		return err
	case d.absence != nil:
		return connector.Stopf(hintOf(d.absence), "%v", d.absence)
	case ds == t.outputs:
		return t.checkMode(topic, d)
	}
	return nil
}

func hintOf(err error) string {
	if hinted, ok := errors.AsType[*admin.Error](err); ok {
		return hinted.Hint
	}
	return ""
}

// transform appends all results of a record, or none. An error that is no recordError may pass.
func (t *transformer) transform(
	ctx context.Context, out []kgo.Record, source *kgo.Record, now time.Time,
) ([]kgo.Record, error) {
	if source.Value == nil && t.options.DropsTombstones {
		return out, nil
	}
	in := t.decoder.Skim(ctx, source)
	all, err := t.appendResults(ctx, out, &in, now)
	if err != nil {
		return out, err
	}
	return all, nil
}

func (t *transformer) appendResults(
	ctx context.Context, out []kgo.Record, in *recordjson.Record, now time.Time,
) (_ []kgo.Record, err error) {
	isTable := t.options.Mode == Table
	t.mappings = t.mappings[:0]
	if !isTable || in.Source.Value != nil {
		if t.mappings, err = t.options.Mapping.Apply(ctx, t.mappings, in); err != nil {
			return nil, classify(ctx, err)
		}
	}
	if len(t.mappings) == 0 {
		if err := t.requireMode(ctx); err != nil {
			return nil, err
		}
	}
	for i := range t.mappings {
		m := &t.mappings[i]
		if m.Topic == in.Source.Topic {
			m.Topic = cmp.Or(t.options.To, m.Topic)
		}
		if out, err = t.appendResult(ctx, out, in, m, now); err != nil {
			return nil, t.options.hideComputedName(err, m.Topic)
		}
	}
	if isTable {
		return t.appendDeletions(ctx, out, in, t.mappings, now)
	}
	return out, nil
}

func (t *transformer) appendResult(
	ctx context.Context, out []kgo.Record, in *recordjson.Record, m *recordjson.Mapped, now time.Time,
) ([]kgo.Record, error) {
	if err := t.checkLoop(m.Topic); err != nil {
		return nil, err
	}
	d, err := t.outputs.get(ctx, m.Topic, now)
	if err != nil {
		return nil, err
	}
	if err := t.checkMode(m.Topic, d); err != nil {
		return nil, err
	}
	out = append(out, kgo.Record{})
	if err := t.encode(ctx, d, in, m, &out[len(out)-1], now); err != nil {
		return nil, classify(ctx, err)
	}
	return out, nil
}

func (t *transformer) checkLoop(topic string) error {
	switch {
	case t.isLocal && slices.Contains(t.options.Topics, topic):
		return recordError{fmt.Errorf("its destination %s is an input of the pipe", topic)}
	case t.isLocal && topic == t.options.Rejects && topic != "":
		// As a reject, it would reach that very destination without its mask.
		return connector.Stopf("give --rejects a topic that the expression cannot choose",
			"the destination of a record is %s, the topic of --rejects, which has unmasked records", topic)
	}
	return nil
}

func (t *transformer) encode(
	ctx context.Context, d *destination, in *recordjson.Record, m *recordjson.Mapped, r *kgo.Record, now time.Time,
) error {
	if d.absence != nil {
		return d.absence
	}
	if err := d.encoder.Encode(ctx, in, m, r); err != nil {
		return err
	}
	return d.place(r, in.Source.Partition, now)
}

// classify returns a recordError, unless the fault may be the registry's or the session's.
func classify(ctx context.Context, err error) error {
	isRegistrys := errors.Is(err, serde.ErrTemporary) || errors.Is(err, recordjson.ErrNamedSchema)
	if ctx.Err() != nil || isRegistrys || errors.Is(err, errLargeRecord) {
		return err
	}
	return recordError{err}
}

// reject returns the copy of a record that has failed, for the topic of rejects.
func (t *transformer) reject(ctx context.Context, source *kgo.Record, cause error, now time.Time) (kgo.Record, error) {
	d, err := t.rejects.get(ctx, t.options.Rejects, now)
	if err != nil {
		return kgo.Record{}, err
	}
	header := func(name, value string) kgo.RecordHeader {
		return kgo.RecordHeader{Key: "moldau.pipe." + name, Value: []byte(value)}
	}
	r := kgo.Record{Topic: t.options.Rejects, Key: source.Key, Value: source.Value, Timestamp: now}
	r.Headers = append(slices.Clip(source.Headers),
		header("error", fmt.Sprintf("%.1000v", cause)),
		header("topic", source.Topic),
		header("partition", strconv.Itoa(int(source.Partition))),
		header("offset", strconv.FormatInt(source.Offset, 10)),
		header("timestamp", strconv.FormatInt(source.Timestamp.UnixMilli(), 10)))
	err = d.place(&r, source.Partition, now)
	if err != nil && !errors.Is(err, errLargeRecord) {
		return r, recordError{fmt.Errorf("%w; it cannot go to %s either: %v", cause, r.Topic, err)}
	}
	return r, err
}

// stopAt returns the error that ends a pipe at a record.
func (p *Pipe) stopAt(r *kgo.Record, cause error) error {
	hint := fmt.Sprintf("correct the pipe, add --rejects TOPIC, or skip the record with: "+
		"moldau group seek %s --to %d --topic %s:%d", humanize.ShellWord(p.group()), r.Offset+1,
		humanize.ShellWord(r.Topic), r.Partition)
	if errors.Is(cause, recordjson.ErrTombstone) {
		hint = "if the key stays, --mode table sends it to every destination; otherwise select records " +
			"with --filter, test for .value == null in the mapping, or add --drop-tombstones"
	}
	p.runner.Report(func(s *admin.ConnectorStatus) {
		s.FailedRecord = &admin.RecordPlace{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
	})
	return connector.Stopf(cmp.Or(hintOf(cause), hint), "%v", atRecord(r, cause))
}

func atRecord(r *kgo.Record, cause error) error {
	return fmt.Errorf("record %d of partition %d of %s: %w", r.Offset, r.Partition, r.Topic, cause)
}
