package registry_test

import (
	"encoding/hex"
	"fmt"
	"math/big"
	"testing"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
)

func TestAvroEvolution(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	const (
		millis = `{"type":"long","logicalType":"timestamp-millis"}`
		micros = `{"type":"long","logicalType":"timestamp-micros"}`
	)
	nested := func(typ string) string {
		return `{"type":"record","name":"Inner","fields":[{"name":"at","type":` + typ + `}]}`
	}
	for i, c := range []struct {
		writer, reader  string // the fields of a record
		value           any    // of field a
		want, wantError string
	}{
		{`"type":"int"}`, `"type":"double"}`, 3, "map[a:3]", ""},
		{`"type":"int"}`, `"type":"int"},{"name":"b","type":"string","default":"x"}`, 3, "map[a:3 b:x]", ""},
		{`"type":"int"},{"name":"b","type":"string","default":"x"}`, `"type":["null","long"]}`, 3, "map[a:3]", ""},
		{`"type":"int"}`, `"type":"int"},{"name":"b","type":"string"}`, 3, "", "incompatible"},
		{`"type":"long"}`, `"type":"int"}`, 3, "", "incompatible"},
		{`"type":` + millis + `}`, `"type":["null",` + millis + `]}`, 1000, "map[a:1970-01-01 00:00:01 +0000 UTC]", ""},
		{`"type":` + millis + `}`, `"type":` + micros + `}`, 1000, "",
			"field a: timestamp-millis would be read as timestamp-micros"},
		{`"type":{"type":"array","items":` + millis + `}}`,
			`"type":["null",{"type":"array","items":` + micros + `}]}`, []int{1}, "", "would be read"},
		{`"type":["null",` + nested(micros) + `]}`, `"type":["null",` + nested(millis) + `]}`, nil, "",
			"field a: field at: "},
		{`"type":["null","R"]}`, `"type":["null","R"]},{"name":"b","type":"int","default":1}`, nil,
			"map[a:<nil> b:1]", ""},
	} {
		bind := func(fields string) serde.Serde[map[string]any] {
			s := must(avro.Serde[map[string]any](client,
				`{"type":"record","name":"R","fields":[{"name":"a",`+fields+`]}`))
			return serde.Bind(s, serde.Context{Topic: fmt.Sprint(i)})
		}
		got, err := bind(c.reader).Decode(must(bind(c.writer).Append(nil, map[string]any{"a": c.value})))
		if c.wantError != "" {
			expectError(t, err, c.wantError, false)
		} else if err != nil || fmt.Sprint(got) != c.want {
			t.Errorf("%s read as %s gives %v, %v; want %s", c.writer, c.reader, got, err, c.want)
		}
	}
}

func TestAvroReferences(t *testing.T) {
	t.Parallel()
	fake, client := start(t)
	type pair struct {
		Team struct {
			Lead user `avro:"lead"`
		} `avro:"team"`
		Guest user `avro:"guest"`
	}
	userRef := registry.Reference{Name: "acme.User", Subject: "user", Schema: registry.Schema{Text: userSchema}}
	teamRef := registry.Reference{Name: "acme.Team", Schema: registry.Schema{References: []registry.Reference{userRef},
		Text: `{"type":"record","name":"acme.Team","fields":[{"name":"lead","type":"User"}]}`}}
	const schema = `{"type":"record","name":"Pair","fields":[{"name":"team","type":"acme.Team"},{"name":"guest","type":"acme.User"}]}`
	var want pair
	want.Team.Lead.Name, want.Guest.Name = "a", "b"
	for _, opt := range []registry.Option{registry.Normalize(), registry.LookUpOnly()} {
		s := serde.Bind(must(avro.Serde[pair](client, schema, registry.References(teamRef, userRef), opt)), usersTopic)
		if got := must(s.Decode(must(s.Append(nil, want)))); got != want {
			t.Errorf("read %v, want %v", got, want)
		}
	}
	if got := fmt.Sprint(subjects(fake)); got != "[acme.Team user users-value]" {
		t.Errorf("the subjects are %s", got)
	}
	_, err := avro.Serde[pair](client, schema)
	expectError(t, err, "invalid Avro schema", false)
}

// TestAvroBytes checks that a value of the primitive type bytes has no length, as in Confluent's serdes.
func TestAvroBytes(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	s := serde.Bind(must(avro.Serde[[]byte](client, `"bytes"`)), usersTopic)
	b := must(s.Append(nil, []byte("ab")))
	if got := must(s.Decode(b)); hex.EncodeToString(b) != "00000000016162" || string(got) != "ab" {
		t.Errorf("wrote %x and read %q", b, got)
	}
}

func TestAvroAllocations(t *testing.T) {
	_, client := start(t)
	s, dst := serde.Bind(users(client), usersTopic), make([]byte, 0, 64)
	if n := testing.AllocsPerRun(100, func() { must(s.Decode(must(s.Append(dst, user{"name"})))) }); n > 3 {
		t.Errorf("%v allocations for a round trip, want at most 3", n)
	}
}

func TestAvroDecimalWithAnotherScale(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	type price struct {
		Amount *big.Rat `avro:"amount"`
	}
	bind := func(scale int, c serde.Context) serde.Serde[price] {
		const schema = `{"type":"record","name":"Price","fields":[{"name":"amount",
			"type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":%d}}]}`
		return serde.Bind(must(avro.Serde[price](client, fmt.Sprintf(schema, scale))), c)
	}
	written := price{Amount: big.NewRat(3, 2)}
	values := serde.Context{Topic: "prices"}
	got, err := bind(3, values).Decode(must(bind(2, values).Append(nil, written)))
	if err == nil && got.Amount.Cmp(written.Amount) != 0 {
		t.Errorf("wrote %v and read %v", written.Amount, got.Amount)
	}

	keys := serde.Context{Topic: "by-price", Key: true, Usage: serde.Repartition}
	must(bind(2, keys).Append(nil, written))
	_, err = bind(3, keys).Append(nil, written)
	expectError(t, err, "has changed", false)
}
