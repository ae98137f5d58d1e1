package console

import (
	"strings"
	"testing"
)

func TestSchemasNeedTheUsersPermissions(t *testing.T) {
	b := startBroker(t, "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0", authorizer,
		"super.users=User:ANONYMOUS;User:root", "moldau.schema.registry.listener=127.0.0.1:0",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			`required user_root="r" user_guest="g";`)
	const schema = `{"name":"secret-value","type":"AVRO","text":"\"string\""}`
	b.expect(200, "POST /api/login", `{"mechanism":"PLAIN","username":"root","password":"r"}`)
	b.expect(200, "POST /api/schema/register", schema)
	b.expect(200, "GET /api/schema?id=1", "")
	if text, _ := b.expect(200, "GET /api/schemas", ""); !strings.Contains(text, `"secret-value","type":"AVRO"`) {
		t.Errorf("the subjects are %s", text)
	}
	b.expect(200, "POST /api/login", `{"mechanism":"PLAIN","username":"guest","password":"g"}`)
	b.expect(403, "POST /api/schema/register", schema)
	b.expect(403, "GET /api/schema?name=secret-value", "")
	if text, _ := b.expect(200, "GET /api/schemas", ""); text != "[]\n" {
		t.Errorf("a guest sees %s", text)
	}
}

// TestSchemaInContext reads a record whose schema ID also exists in the default context.
func TestSchemaInContext(t *testing.T) {
	b := startBroker(t, "moldau.schema.registry.listener=127.0.0.1:0")
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.expect(200, "POST /api/schema/register", `{"name":"other-value","type":"AVRO","text":"\"int\""}`)
	b.expect(200, "POST /api/schema/register", `{"name":":.team:t-value","type":"AVRO","text":"\"boolean\""}`)
	b.post("topic/produce", newRecord{Name: "t", Value: input{Format: "hex", Text: "00 00000001 01"}}, nil)
	var page recordPage
	b.post("topic/records", recordQuery{Name: "t", From: "start", Filter: ".value == true"}, &page)
	if len(page.Records) != 1 {
		t.Errorf("found %+v", page.Records)
	}
}

func TestFilterFailsWithoutRegistry(t *testing.T) {
	b := startBroker(t, "moldau.console.schema.registry.url=http://127.0.0.1:1")
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.post("topic/produce", newRecord{Name: "t", Value: input{Format: "hex", Text: "00 00000001 01"}}, nil)
	b.expect(200, "POST /api/topic/records", `{"name":"t","from":"start"}`)
	b.expect(400, "POST /api/topic/records", `{"name":"t","from":"start","filter":".value.a"}`)
	b.expect(200, "POST /api/topic/records", `{"name":"t","from":"start","filter":".value.a","valueFormat":"raw"}`)
}

func TestFiltersCountUndecodedRecords(t *testing.T) {
	b := startBroker(t, "moldau.schema.registry.listener=127.0.0.1:0")
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.expect(200, "POST /api/schema/register", `{"name":"t-value","type":"AVRO","text":"\"boolean\""}`)
	const matching, other, unknownSchema, misfit = "00 00000001 01", "00 00000001 00", "00 00000009 01", "00 00000001 0707"
	for _, value := range []string{matching, other, unknownSchema, misfit} {
		b.post("topic/produce", newRecord{Name: "t", Value: input{Format: "hex", Text: value}}, nil)
	}
	for _, c := range []struct {
		filter, search    string
		listed, undecoded int
	}{
		{listed: 4},
		{filter: ".value == true", listed: 1, undecoded: 2},
		{search: "true", listed: 1, undecoded: 2},
	} {
		var page recordPage
		b.post("topic/records", recordQuery{Name: "t", From: "start", Filter: c.filter, Search: c.search}, &page)
		if len(page.Records) != c.listed || int(page.Undecoded) != c.undecoded {
			t.Errorf("%+v: %d records are listed, and %d counted as undecoded", c, len(page.Records), page.Undecoded)
		}
	}
}

func TestExternalRegistryIsNotBrowsedAfterALogin(t *testing.T) {
	b := startBroker(t, "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0", authorizer,
		"super.users=User:ANONYMOUS", "moldau.console.schema.registry.url=http://127.0.0.1:1",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			`required user_guest="g";`)
	b.expect(200, "POST /api/login", `{"mechanism":"PLAIN","username":"guest","password":"g"}`)
	if text, _ := b.expect(404, "GET /api/schemas", ""); !strings.Contains(text, "your permissions") {
		t.Errorf("the reason is %s", text)
	}
}
