package registry_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/streams/serde/registry/jsonschema"
	"github.com/moldau/moldau/streams/serde/registry/protobuf"
	"github.com/moldau/moldau/streams/streamtest"
)

// The types of events have the same fields, so only their names tell them apart.
type (
	created struct {
		N int32 `avro:"n"`
	}
	paid     created
	refunded created
)

func eventSchema(name string) string {
	return `{"type":"record","name":"` + name + `","namespace":"acme","fields":[{"name":"n","type":"int"}]}`
}

func events(c *registry.Client, opts ...registry.Option) serde.Serde[any] {
	return must(registry.Union[any](
		must(avro.Serde[created](c, eventSchema("Created"), opts...)),
		must(avro.Serde[paid](c, eventSchema("Paid"), opts...)),
	))
}

var eventsTopic = serde.Context{Topic: "events"}

func expectUnknownType(t *testing.T, err error, want string) {
	t.Helper()
	expectError(t, err, want, false)
	if !errors.Is(err, registry.ErrUnknownType) {
		t.Errorf("%v is not ErrUnknownType", err)
	}
}

func TestUnionWithSubjectPerType(t *testing.T) {
	t.Parallel()
	for want, strategy := range map[string]registry.SubjectStrategy{
		"[acme.Created acme.Paid]":               registry.RecordName,
		"[events-acme.Created events-acme.Paid]": registry.TopicRecordName,
	} {
		fake, client := start(t)
		union := events(client, registry.Subjects(strategy))
		for _, c := range []serde.Context{
			eventsTopic, {Usage: serde.Transient}, {Topic: "s", Key: true, Usage: serde.Store},
		} {
			s := serde.Bind(union, c)
			for _, event := range []any{paid{1}, created{2}, paid{3}} {
				if got := must(s.Decode(must(s.Append(nil, event)))); got != event {
					t.Errorf("%#v was read as %#v", event, got)
				}
			}
		}
		if got := fmt.Sprint(subjects(fake)); got != want {
			t.Errorf("the subjects are %s, want %s", got, want)
		}
	}
}

func TestUnionReadsOtherSchemas(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	const evolved = `{"type":"record","name":"acme.Paid","fields":[{"name":"by","type":"string"},{"name":"n","type":"int"}]}`
	fake.SeedSchema("a", 1, 1, sr.Schema{Schema: evolved})
	fake.SeedSchema("b", 1, 2, sr.Schema{Schema: eventSchema("Refunded")})
	fake.SeedSchema("c", 1, 3, sr.Schema{Schema: eventSchema("other.Paid")})
	fake.SeedSchema("d", 1, 4, sr.Schema{Schema: shopProto, Type: sr.TypeProtobuf})
	s := serde.Bind(events(client), eventsTopic)
	if got := must(s.Decode([]byte("\x00\x00\x00\x00\x01\x02x\x06"))); got != (paid{3}) {
		t.Errorf("read %#v", got)
	}
	for id, want := range map[byte]string{2: `"acme.Refunded"`, 3: `"other.Paid"`, 4: "no PROTOBUF member"} {
		_, err := s.Decode([]byte{0, 0, 0, 0, id, 2})
		expectUnknownType(t, err, want)
	}
	const renamed = `{"type":"record","name":"acme.Returned","aliases":["Refunded"],"fields":[{"name":"n","type":"int"}]}`
	returns := serde.Bind(must(registry.Union[any](must(avro.Serde[refunded](client, renamed)))), eventsTopic)
	if got := must(returns.Decode([]byte{0, 0, 0, 0, 2, 2})); got != (refunded{1}) {
		t.Errorf("read %#v under an alias", got)
	}
	_, err := serde.Bind(must(avro.Serde[paid](client, eventSchema("Paid"))),
		eventsTopic).Decode([]byte{0, 0, 0, 0, 2, 2})
	expectUnknownType(t, err, "registry.Union")
}

// TestUnionInOneSubject uses a subject whose schema is an Avro union of references.
func TestUnionInOneSubject(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	top := sr.Schema{Schema: `["acme.Refunded","acme.Created","acme.Paid"]`}
	for n, name := range []string{"Created", "Paid", "Refunded"} {
		fake.SeedSchema(name, 1, n+1, sr.Schema{Schema: eventSchema(name)})
		top.References = append(top.References, sr.SchemaReference{Name: "acme." + name, Subject: name, Version: 1})
	}
	fake.SeedSchema("events-value", 1, 9, top)
	s := serde.Bind(events(client, registry.UseLatest()), eventsTopic)
	for want, event := range map[string]any{
		"0000000009" + "02" + "0a": created{5},
		"0000000009" + "04" + "0a": paid{5},
	} {
		b := must(s.Append(nil, event))
		if got := must(s.Decode(b)); hex.EncodeToString(b) != want || got != event {
			t.Errorf("%#v was written as %x and read as %#v", event, b, got)
		}
	}
	_, err := s.Decode([]byte{0, 0, 0, 0, 9, 0, 2})
	expectUnknownType(t, err, `"acme.Refunded"`)
	_, err = s.Decode([]byte{0, 0, 0, 0, 9, 6, 2})
	expectError(t, err, "does not start with a branch", false)
	_, err = s.Append(nil, refunded{})
	expectError(t, err, "no member for the Go type registry_test.refunded", false)
	_, err = serde.Bind(events(client), eventsTopic).Append(nil, paid{})
	expectError(t, err, "would share subject events-value", false)

	transcoder := &registry.Transcoder{Client: client, Avro: avro.NewJSONCodec}
	writer := must(transcoder.Writer(t.Context(), registry.Selector{Subject: "events-value"}))
	b := must(writer.FromJSON([]byte(`{"acme.Paid":{"n":5}}`)))
	text := must(transcoder.ToJSON(t.Context(), eventsTopic, b)).JSON
	if hex.EncodeToString(b) != "0000000009040a" || string(text) != `{"acme.Paid":{"n":5}}` {
		t.Errorf("the transcoder wrote %x and read %s", b, text)
	}
}

// TestAvroUnionInField checks that a record in a union keeps its type when it is written again.
func TestAvroUnionInField(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	type envelope struct {
		Event any `avro:"event"`
	}
	schema := `{"type":"record","name":"Envelope","fields":[{"name":"event","type":[` +
		eventSchema("Created") + "," + eventSchema("Paid") + `]}]}`
	s := serde.Bind(must(avro.Serde[envelope](client, schema)), eventsTopic)
	first := must(s.Append(nil, envelope{map[string]any{"acme.Paid": paid{5}}}))
	read := must(s.Decode(first))
	second := must(s.Append(nil, read))
	if fmt.Sprintf("%x %v %x", first[5:], read, second[5:]) != "020a {map[acme.Paid:map[n:5]]} 020a" {
		t.Errorf("wrote %x, read %v and wrote %x", first, read, second)
	}
}

// TestUnionOfMessages has two messages of one file, and one with a oneof from another file.
func TestUnionOfMessages(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	byName := registry.Subjects(registry.RecordName)
	s := serde.Bind(must(registry.Union[proto.Message](
		must(protobuf.Serde[*wrapperspb.StringValue](client, byName)),
		must(protobuf.Serde[*wrapperspb.BytesValue](client, byName)),
		must(protobuf.Serde[*structpb.Value](client, byName)),
	)), eventsTopic)
	for _, m := range []proto.Message{
		wrapperspb.Bytes([]byte("a")), wrapperspb.String("a"), structpb.NewBoolValue(false),
	} {
		if got := must(s.Decode(must(s.Append(nil, m)))); !proto.Equal(got, m) {
			t.Errorf("%T was read as %T %v", m, got, got)
		}
	}
	sameFile := serde.Bind(must(protobuf.Serde[*wrapperspb.BoolValue](client, byName)), eventsTopic)
	_, err := s.Decode(must(sameFile.Append(nil, wrapperspb.Bool(true))))
	expectUnknownType(t, err, `"google.protobuf.BoolValue"`)
	otherFile := serde.Bind(must(protobuf.Serde[*durationpb.Duration](client, byName)), eventsTopic)
	_, err = s.Decode(must(otherFile.Append(nil, durationpb.New(1))))
	expectUnknownType(t, err, `"google.protobuf.Duration"`)
}

func TestInvalidUnions(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	one := must(avro.Serde[paid](client, eventSchema("Paid")))
	for want, other := range map[string]any{
		"not an unbound schema registry serde": serde.String,
		"same Go type":                         must(avro.Serde[paid](client, eventSchema("Created"))),
		"same record name":                     must(avro.Serde[created](client, eventSchema("Paid"))),
		"without a name or title":              must(jsonschema.Serde[created](client, "{}")),
	} {
		_, err := registry.Union[any](one, other)
		expectError(t, err, want, false)
	}
	_, err := registry.Union[fmt.Stringer](one)
	expectError(t, err, "implements fmt.Stringer", false)
}

// TestUnionInTopology skips an unknown type, and keeps the others in a repartition topic and a store.
func TestUnionInTopology(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	byName := registry.Subjects(registry.RecordName)
	b := streams.NewBuilder()
	in := streams.Source(b, "events", serde.String, registry.SkipUnknownTypes(events(client))).Repartition()
	in.ToTable(streams.Materialized("last"))
	d := streamtest.New(t, must(b.Build()))
	streamtest.Input(d, "events", serde.String, events(client, byName)).Send("a", created{1})
	streamtest.Input(d, "events", serde.String,
		must(avro.Serde[refunded](client, eventSchema("Refunded"), byName))).Send("a", refunded{2})
	d.Restart()
	streamtest.Input(d, "events", serde.String, events(client, byName)).Send("b", paid{3})
	got := streamtest.Store(d, "last", serde.String, events(client))
	if len(got) != 2 || got["a"] != (created{1}) || got["b"] != (paid{3}) {
		t.Errorf("the store has %#v", got)
	}
}
