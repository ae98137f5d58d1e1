package registry

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/quota"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func TestRegisterAndRead(t *testing.T) {
	n := newNode(t)
	n.get("/", "{}")
	n.ok("GET /v1/metadata/id", "", `"kafka-cluster":"c1"`)
	n.get("/subjects/a/versions", `{"error_code":40401,"message":"Subject 'a' not found."}`)
	n.get("/subjects", "[]")
	n.register("a", avro("x"), 1, 1)
	n.register("a", avro("x", "y?"), 2, 2)
	n.register("a", withSchema(" "+record("x"), `"schemaType":"AVRO"`, `"references":[]`, `"id":-1`), 1, 1)
	n.register("a", "{}", 2, 2)
	n.register("b", avro("x"), 1, 1)
	n.get("/subjects", `["a","b"]`)
	n.get("/subjects?offset=1&limit=5", `["b"]`)
	n.get("/subjects/a/versions", "[1,2]")
	n.get("/subjects/a/versions/1/schema", record("x"))
	n.get("/schemas/ids/1/versions", `[{"subject":"a","version":1},{"subject":"b","version":1}]`)
	n.get("/schemas/ids/1/subjects", `["a","b"]`)
	n.ok("GET /subjects/a/versions/latest", "", numbers(2, 2), `"schemaType":"AVRO"`, `"ts":7`)
	n.ok("GET /schemas/ids/1?subject=b", "", `"subject":"b"`)
	n.ok("GET /schemas/ids/2?subject=b", "", `"subject":"a"`)
	n.ok("POST /subjects/a?normalize=False&deleted=False", avro("x"), numbers(1, 1))
	n.ok("GET /schemas?latestOnly=true&subjectPrefix=a", "", `[{"subject":"a",`+numbers(2, 2))

	n.register("text", withSchema(`{"type":"string"}`), 1, 3)
	const guid = "095d71cf-1255-6b9d-5e33-0ad575b3df5d" // the MD5 of "string" in quotes
	n.ok("GET /schemas/guids/"+guid, "", `"id":3,"guid":"`+guid)
	n.get("/schemas/guids/"+guid+"/ids", `[{"context":".","id":3}]`)

	n.fails("GET /subjects/c/versions", "", registry.SubjectNotFound)
	n.fails("GET /subjects/a/versions/3", "", registry.VersionNotFound)
	n.fails("GET /subjects/a/versions/0", "", registry.InvalidVersion)
	n.fails("GET /schemas/ids/4", "", registry.SchemaNotFound)
	n.fails("GET /schemas/ids/4294967297", "", registry.SchemaNotFound)
	n.fails("POST /subjects/a", avro("z"), registry.SchemaNotFound)
	n.fails("POST /subjects/c", avro("x"), registry.SubjectNotFound)
	n.fails("POST /subjects/c/versions", "{}", registry.InvalidSchema)
	n.fails("POST /subjects/a/versions", withSchema(record("x", "z?"), `"version":7`), registry.InvalidSchema)
	n.fails("GET /associations/resources/-/t?resourceType=topic", "", registry.NotFound)
	n.fails("PUT /subjects", "", registry.MethodNotAllowed)
}

// The paths are from confluentinc/schema-registry#388 and redpanda-data/connect#2190.
func TestUnusualPaths(t *testing.T) {
	n := newNode(t)
	n.ok("POST //subjects/a/versions/", avro("x"))
	for _, subject := range []string{"%2Fproto%2Fcommon.proto", "..", "%2A", "a%20b+%25"} {
		n.register(subject, avro("x"), 1, 1)
		n.get("/subjects/"+subject+"/versions", "[1]")
	}
	n.get("/subjects", `["*","..","/proto/common.proto","a","a b+%"]`)
	for _, subject := range []string{"%00", "%FF", ":.c:", ":.::.c:a", ":.c%20:a", ":*:a", strings.Repeat("a", 1025)} {
		n.fails("POST /subjects/"+subject+"/versions", avro("x"), registry.InvalidSubject)
	}
}

func TestCompatibilityLevels(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	message := n.fails("POST /subjects/a/versions", avro("x", "price"), registry.Incompatible)
	if !strings.Contains(message, "price") {
		t.Errorf("the message does not name the field: %s", message)
	}
	n.fails("POST /subjects/a/versions", withSchema("{}", `"schemaType":"JSON"`), registry.Incompatible)
	n.register("a", avro("x", "y?"), 2, 2)
	const check = "POST /compatibility/subjects/a/versions"
	n.ok(check, avro("y"), `{"is_compatible":true}`)
	n.ok("PUT /config", `{"compatibility":"backward_transitive"}`, `{"compatibility":"BACKWARD_TRANSITIVE"}`)
	n.ok(check+"?verbose=true", avro("y"), `"is_compatible":false`, "version 1")
	n.ok(check+"/latest", avro("y"), `"is_compatible":true`)
	n.ok(check+"/1", avro("y"), `"is_compatible":false`)
	n.fails("POST /subjects/a/versions", avro("y"), registry.Incompatible)
	n.fails(check+"/9", avro("y"), registry.VersionNotFound)
	n.fails(check, withSchema("{"), registry.InvalidSchema)
	n.ok(check+"?verbose=true", withSchema("{"), `"is_compatible":false`)
	n.ok("POST /compatibility/subjects/none/versions/latest", avro("y"), `"is_compatible":true`)

	n.ok("DELETE /subjects/a/versions/1", "")
	n.register("a", avro("y"), 3, 3)
	n.ok("PUT /config/a", `{"compatibility":"FULL"}`)
	n.fails("POST /subjects/a/versions", avro(), registry.Incompatible)
	n.ok("PUT /config/a", `{"compatibility":"NONE"}`)
	n.register("a", withSchema("{}", `"schemaType":"JSON"`), 4, 4)
}

func TestAnotherDecimalScaleIsRefused(t *testing.T) {
	order := func(scale int, doc string) string {
		return withSchema(fmt.Sprintf(`{"type":"record","name":"Order","doc":%q,"fields":[{"name":"total",
			"type":{"type":"bytes","logicalType":"decimal","precision":12,"scale":%d}}]}`, doc, scale))
	}
	n := newNode(t)
	n.register("a", order(2, ""), 1, 1)
	if message := n.fails("POST /subjects/a/versions", order(4, ""), registry.Incompatible); !strings.Contains(message, "Order.total") {
		t.Errorf("the message does not name the field: %s", message)
	}
	n.ok("PUT /config/a", `{"compatibility":"NONE"}`)
	n.register("a", order(4, ""), 2, 2)
	// The versions that are registered stay usable, and the subject can evolve.
	n.ok("PUT /config/a", `{"compatibility":"FULL_TRANSITIVE"}`)
	n.register("a", order(2, ""), 1, 1)
	n.register("a", order(4, "later"), 3, 3)
	n.fails("POST /subjects/a/versions", order(2, "later"), registry.Incompatible)
}

func TestConfig(t *testing.T) {
	n := newNode(t)
	n.get("/config", `{"compatibilityLevel":"BACKWARD"}`)
	n.fails("GET /config/a", "", registry.ConfigNotFound)
	n.fails("DELETE /config/a", "", registry.SubjectNotFound)
	n.fails("PUT /config", `{"compatibility":"NONE_TRANSITIVE"}`, registry.InvalidConfig)
	n.fails("PUT /config", `{"defaultRuleSet":{"domainRules":[{}]}}`, registry.InvalidRuleSet)
	n.ok("PUT /config/a", `{"compatibility":"FULL"}`)
	for _, body := range []string{`{"compatability":"NONE"}`, `{"validateFields":true}`, `{"aliasForDeks":"b"}`} {
		n.fails("PUT /config/a", body, registry.InvalidConfig)
	}
	n.ok("PUT /config/a", `{"normalize":true,"validateFields":false,"validateRules":true,"aliasForDeks":null}`)
	n.get("/config/a", `{"compatibilityLevel":"FULL","normalize":true}`)
	n.ok("PUT /config/:.c:", `{"compatibility":"NONE"}`)
	n.get("/config/:.c:a?defaultToGlobal=true", `{"compatibilityLevel":"NONE"}`)
	n.get("/contexts/.c/config", `{"compatibilityLevel":"NONE"}`)

	n.register("a", withSchema(`{"title":"t","type":"string"}`, `"schemaType":"JSON"`), 1, 1)
	n.register("a", withSchema(`{"type":"string","title":"t"}`, `"schemaType":"JSON"`), 1, 1)
	n.ok("PUT /config/other", `{"alias":"a"}`)
	n.ok("GET /subjects/other/versions/1", "", `"subject":"a"`)
	n.ok("DELETE /config/a", "", `"FULL"`)
	n.fails("GET /config/a", "", registry.ConfigNotFound)
}

func TestMetadata(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	n.register("a", `{"metadata":{"properties":{"major":"1"}}}`, 2, 2)
	n.ok("POST /subjects/a/versions", avro("x", "y?"), numbers(3, 3), `"major":"1"`)
	n.register("a", avro("x", "y?"), 3, 3) // a serializer knows of no metadata
	breaking := withSchema(record("z"), `"metadata":{"properties":{"major":"2"}}`)
	n.fails("POST /subjects/a/versions", breaking, registry.Incompatible)
	n.ok("PUT /config/a", `{"compatibilityGroup":"major","overrideMetadata":{"properties":{"owner":"o"}}}`)
	n.ok("POST /subjects/a/versions", breaking, numbers(4, 4), `{"major":"2","owner":"o"}`)
	n.ok("GET /subjects/a/metadata?key=major&value=1", "", numbers(3, 3))
	n.fails("POST /subjects/a/versions", withSchema(record("z"), `"ruleSet":{"domainRules":[{"name":"r"}]}`),
		registry.InvalidRuleSet)
	n.ok("POST /subjects/a/versions", withSchema(record("z"), `"ruleSet":null`), numbers(4, 4))
}

func TestDeletion(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	n.register("a", avro("x", "y?"), 2, 2)
	n.register("b", avro("x", "y?"), 1, 2)
	n.ok("PUT /config/a", `{"compatibility":"FULL"}`)
	n.fails("DELETE /subjects/a/versions/1?permanent=true", "", registry.VersionNotSoftDeleted)
	n.fails("DELETE /subjects/a?permanent=true", "", registry.SubjectNotSoftDeleted)
	n.ok("DELETE /subjects/a/versions/1", "", "1")
	n.fails("DELETE /subjects/a/versions/1", "", registry.VersionSoftDeleted)
	n.ok("GET /schemas/ids/1", "")
	n.fails("POST /subjects/a", avro("x"), registry.SchemaNotFound)
	n.ok("POST /subjects/a?deleted=true", avro("x"), `"deleted":true`)
	n.register("a", avro("x"), 3, 1)
	n.get("/subjects/a/versions?deleted=true", "[2,3]")

	n.ok("DELETE /subjects/a", "", "[2,3]")
	n.fails("DELETE /subjects/a", "", registry.SubjectSoftDeleted)
	n.get("/subjects", `["b"]`)
	n.get("/subjects?deletedOnly=true", `["a"]`)
	n.ok("GET /config/a", "")
	n.ok("DELETE /subjects/a?permanent=true", "", "[2,3]")
	n.fails("GET /config/a", "", registry.ConfigNotFound)
	n.fails("GET /schemas/ids/1", "", registry.SchemaNotFound)
	n.ok("GET /schemas/ids/2", "")

	// The highest ID is not used again either (Aiven-Open/karapace#234).
	n.register("a", avro("x"), 1, 3)
	n.ok("DELETE /subjects/a", "")
	n.ok("DELETE /subjects/a?permanent=true", "")
	n.ok("GET /schemas/ids/2?fetchMaxId=true", "", `"maxId":3`)
	n.register("a", avro("z"), 1, 4)
}

// user returns a request body with a record whose field has the type R of a subject's version.
func user(subject string, version int, members ...string) string {
	const text = `{"type":"record","name":"User","fields":[{"name":"r","type":"R"}]}`
	references := fmt.Sprintf(`"references":[{"name":"R","subject":%q,"version":%d}]`, subject, version)
	return withSchema(text, append(members, references)...)
}

func TestReferences(t *testing.T) {
	n := newNode(t)
	n.fails("POST /subjects/u/versions", user("r", 1), registry.InvalidSchema)
	n.register("r", avro("x"), 1, 1)
	n.ok("POST /subjects/u/versions", user("r", -1), numbers(1, 2), `"subject":"r","version":1`)
	n.register("u", user(":.:r", 1), 1, 2)
	n.get("/subjects/r/versions/1/referencedby", "[2]")
	n.ok("GET /schemas/ids/2?format=resolved", "", `\"name\":\"x\"`)
	n.fails("DELETE /subjects/r", "", registry.ReferenceExists)
	n.ok("DELETE /subjects/u", "")
	n.ok("DELETE /subjects/r", "")
	n.fails("DELETE /subjects/r?permanent=true", "", registry.ReferenceExists)
	n.fails("POST /subjects/v/versions", user("r", 1), registry.InvalidSchema)

	// Old records still have the ID 2, which needs version 1.
	n.register("r", avro("x"), 2, 1)
	n.ok("GET /schemas/ids/2?format=resolved", "")
	n.ok("GET /subjects/r/versions/1?deleted=true", "")
}

func TestProtobufTextAndDescriptorAreOneSchema(t *testing.T) {
	n := newNode(t)
	const text = `syntax = "proto3"; package p; message A { map<string, int32> m = 1; B b = 2; } message B {}`
	n.register("a", withSchema(text, `"schemaType":"PROTOBUF"`), 1, 1)
	_, descriptor := n.call("GET /schemas/ids/1/schema?format=serialized", "")
	if strings.Contains(descriptor, "message") {
		t.Fatalf("not serialized: %s", descriptor)
	}
	n.register("a", withSchema(descriptor, `"schemaType":"PROTOBUF"`), 1, 1)
	n.register("b", withSchema(descriptor, `"schemaType":"PROTOBUF"`), 1, 2)
}

func TestContexts(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	stale := n.newPeer()
	stale.ok("GET /schemas/ids/1", "")
	n.register(":.c:b", avro("y"), 1, 1)
	stale.get("/schemas/ids/1/schema?subject=b", record("y"))
	n.ok("POST /contexts/.c/subjects/u/versions", user("b", 1), `"subject":":.c:u"`, numbers(1, 2))
	n.get("/contexts", `[".",".c"]`)
	n.get("/subjects", `[":.c:b",":.c:u","a"]`)
	n.get("/subjects?subjectPrefix=", `["a"]`)
	n.get("/contexts/.c/subjects", `[":.c:b",":.c:u"]`)
	n.get("/contexts/.c/schemas/ids/1/schema", record("y"))
	n.get("/schemas/ids/1/schema?subject=unknown", record("x"))
	n.get("/schemas?offset=1", "[]")
	n.fails("GET /schemas/ids/2", "", registry.SchemaNotFound)
}

func TestModes(t *testing.T) {
	n := newNode(t)
	n.get("/mode", `{"mode":"READWRITE"}`)
	n.register("a", avro("x"), 1, 1)
	n.fails("GET /mode/a", "", registry.ModeNotFound)
	n.fails("PUT /mode", `{"mode":"other"}`, registry.InvalidMode)
	n.ok("PUT /mode", `{"mode":"readonly"}`)
	n.register("a", avro("x"), 1, 1)
	n.fails("POST /subjects/a/versions", avro("x", "y?"), registry.NotPermitted)
	n.fails("DELETE /subjects/a", "", registry.NotPermitted)
	n.fails("PUT /config/a", `{"compatibility":"NONE"}`, registry.NotPermitted)
	n.ok("PUT /mode/a", `{"mode":"READWRITE"}`)
	n.register("a", avro("x", "y?"), 2, 2)
	n.ok("PUT /mode", `{"mode":"READONLY_OVERRIDE"}`)
	n.fails("DELETE /subjects/a", "", registry.NotPermitted)
}

func TestImport(t *testing.T) {
	n := newNode(t)
	const post = "POST /subjects/a/versions"
	n.register("a", avro("x"), 1, 1)
	n.fails(post, withSchema(record("y"), `"id":9`), registry.NotPermitted)
	n.fails("PUT /mode/a", `{"mode":"IMPORT"}`, registry.NotPermitted)
	n.ok("PUT /mode/a?force=true", `{"mode":"IMPORT"}`)
	n.fails(post, avro("y"), registry.NotPermitted)
	const guid = `"guid":"00000000-0000-0000-0000-000000000001"`
	spaced := strings.ReplaceAll(record("y"), ",", ", ")
	n.ok(post, withSchema(spaced, `"id":9,"version":5`, guid), numbers(5, 9), guid)
	n.ok(post, withSchema(record("y"), `"id":9,"version":5`), numbers(5, 9), guid)
	n.ok(post, withSchema(record("x"), `"id":4,"version":3,"deleted":true`), numbers(3, 4))
	n.get("/subjects/a/versions", "[1,5]")
	n.fails(post, withSchema(record("z"), `"id":9,"version":6`), registry.NotPermitted)
	n.fails(post, withSchema(record("z"), `"id":8,"version":5`), registry.NotPermitted)
	n.fails(post, withSchema("{", `"id":7,"version":2`), registry.InvalidSchema)
	n.fails(post+"?force=true", withSchema("{", `"id":7,"version":2`), registry.InvalidSchema)
	n.ok(post+"?unparsed=true", withSchema("{", `"id":7,"version":2`))
	n.fails("GET /schemas/ids/8", "", registry.SchemaNotFound)

	// A producer finds its schema although another registry has printed it (Aiven-Open/karapace#89).
	n.ok("DELETE /mode/a", "")
	n.ok("POST /subjects/a", avro("y"), numbers(5, 9))
	n.register("a", avro("y"), 5, 9)
	n.register("a", avro("y", "z?"), 6, 10)

	// The ID of a deleted schema does not get another meaning by accident, and the schema does not come
	// back under an ID that now has one (confluentinc/schema-registry#2430).
	n.ok("DELETE /subjects/a", "")
	n.ok("DELETE /subjects/a?permanent=true", "")
	n.ok("PUT /mode/b", `{"mode":"IMPORT"}`)
	n.ok("POST /subjects/b/versions", withSchema(record("x"), `"id":1`), numbers(1, 1))
	n.fails("POST /subjects/b/versions", withSchema(record("w"), `"id":10`), registry.NotPermitted)
	n.fails("POST /subjects/b/versions?unparsed=true", withSchema("{", `"id":10`), registry.NotPermitted)
	n.ok("GET /schemas/tombstones", "", `[{"context":".","id":4,"guid":"`, `"id":10`)
	n.ok("POST /subjects/b/versions?force=true", withSchema(record("w"), `"id":10`))
	n.register("a", avro("y", "z?"), 1, 11)

	n.ok("POST /subjects/b/versions", withSchema(record("last"), `"id":2147483647`))
	n.fails("POST /subjects/c/versions", avro("more"), registry.NotPermitted)
}

func TestNodeWithOldMetadata(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	for _, path := range []string{"/schemas/ids/1", "/subjects/a/versions/latest", "/schemas/ids/1/versions"} {
		n.newPeer().ok("GET "+path, "")
	}
	n.isCutOff = true
	n.ok("GET /schemas/ids/1?subject=a", "")
	for _, path := range []string{"/schemas/ids/2", "/subjects/a/versions/latest", "/subjects", "/config/a"} {
		n.fails("GET "+path, "", registry.Unavailable)
	}
}

// Another node changes something on which a check was based, before the controller gets the command.
func TestCheckIsRepeatedAfterAConcurrentChange(t *testing.T) {
	for name, c := range map[string]struct {
		change, changeBody, body string
		want                     registry.Code
	}{
		"version":   {"POST /subjects/a/versions", avro(), avro("x", "y?"), registry.Incompatible},
		"config":    {"PUT /config", `{"compatibility":"FORWARD"}`, avro("y?"), registry.Incompatible},
		"mode":      {"PUT /mode", `{"mode":"READONLY"}`, avro("x", "y?"), registry.NotPermitted},
		"reference": {"DELETE /subjects/r", "", user("r", 1), registry.InvalidSchema},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.register("r", avro("x"), 1, 1)
			if name != "reference" {
				n.register("a", avro("x"), 1, 1)
			}
			n.beforeCommand = func() { n.newPeer().ok(c.change, c.changeBody) }
			n.fails("POST /subjects/a/versions", c.body, c.want)
		})
	}
}

func TestConcurrentRegistrations(t *testing.T) {
	first := newNode(t)
	nodes := []*node{first, first.newPeer(), first.newPeer()}
	const schemas = 10
	var ids [schemas][3]int32
	var wg sync.WaitGroup
	for i := range schemas {
		for j, n := range nodes {
			wg.Go(func() {
				var v versionJSON
				status, response := n.call("POST /subjects/a/versions", avro(fmt.Sprintf("f%d?", i)))
				if err := json.Unmarshal([]byte(response), &v); err != nil || status != http.StatusOK {
					t.Error(response)
				}
				ids[i][j] = v.ID
			})
		}
	}
	wg.Wait()
	for i, got := range ids {
		if got[0] != got[1] || got[0] != got[2] {
			t.Errorf("schema %d has the IDs %v", i, got)
		}
	}
	first.get("/subjects/a/versions", "[1,2,3,4,5,6,7,8,9,10]")
}

func TestPermissions(t *testing.T) {
	n := newNode(t)
	n.register("secret-value", avro("x"), 1, 1)
	n.ok("PUT /config/mine-key", `{"alias":"secret-value"}`)
	n.ok("PUT /mode/mine", `{"mode":"IMPORT"}`)
	n.allows = func(a access.Action) bool { return a.Resource == access.Topic && a.Name == "mine" }
	n.register("mine-value", avro("y"), 1, 2)
	n.get("/subjects", `["mine-value"]`)
	n.get("/schemas?offset=1", "[]")
	n.ok("GET /config", "")
	for _, request := range []string{
		"GET /schemas/ids/1", "GET /schemas/ids/1?subject=mine-key", "GET /schemas/ids/1/versions",
		"GET /subjects/secret-value/versions", "GET /subjects/unknown/versions", "GET /subjects/mine-key/versions/1",
		"DELETE /subjects/mine-key", "POST /subjects/secret-value",
		"POST /compatibility/subjects/secret-value/versions",
		"POST /subjects/:.c:mine-value/versions", "GET /config/secret-value", "PUT /config", "PUT /mode/:.c:",
		"GET /schemas/tombstones", "PUT /schemas/max-id",
	} {
		n.fails(request, avro("x"), registry.Forbidden)
	}
	n.fails("POST /subjects/mine-value/versions", user("secret-value", 1), registry.Forbidden)
	n.fails("POST /subjects/mine/versions", withSchema(record("z"), `"id":2147483647`), registry.Forbidden)

	n.allows = func(a access.Action) bool { return a.Operation == access.Describe }
	n.ok("POST /subjects/mine-value", avro("y"))
	n.fails("POST /subjects/mine-value/versions", avro("y", "new?"), registry.Forbidden)
	n.fails("DELETE /subjects/mine-value", "", registry.Forbidden)
	n.fails("PUT /config/mine-value", "{}", registry.Forbidden)
}

func TestWriterChoosesTheLevelOfANewSubject(t *testing.T) {
	n := newNode(t)
	n.register("used", avro("x"), 1, 1)
	n.ok("DELETE /subjects/used", "")
	n.ok("PUT /config/chosen", `{"compatibility":"FULL"}`)
	n.ok("PUT /config/:.strict:", `{"compatibility":"FULL"}`)
	operator := n.newPeer()
	n.allows = func(a access.Action) bool { return a.Operation == access.Write && a.Name != "other" }
	const none = `{"compatibility":"NONE"}`
	for _, scope := range []string{"used", "chosen", ":.strict:new", "other", ":.c:", ""} {
		n.fails("PUT /config/"+scope, none, registry.Forbidden)
	}
	n.fails("PUT /config/new", `{"compatibility":"NONE","alias":"used"}`, registry.Forbidden)
	n.ok("PUT /config/new", none)
	n.register("new", avro("x"), 1, 1)
	n.register("new", avro("y"), 2, 2)
	n.ok("PUT /config/new", none)
	n.fails("PUT /config/new", `{"compatibility":"FULL"}`, registry.Forbidden)

	n.register("kafkajs", avro("x"), 1, 1)
	n.ok("PUT /config/kafkajs", `{"compatibility":"BACKWARD"}`, "BACKWARD")
	operator.ok("PUT /config", `{"compatibility":"FULL"}`)
	operator.get("/config/kafkajs?defaultToGlobal=true", `{"compatibilityLevel":"FULL"}`)
	n.fails("PUT /config/newer", none, registry.Forbidden)
}

func TestBadInput(t *testing.T) {
	n := newNode(t)
	const post = "POST /subjects/a/versions"
	n.fails(post, "", registry.BadRequest)
	n.fails(post, "{\"schema\":\"\xff\"}", registry.BadRequest)
	n.fails(post, strings.Repeat("[", 100_000), registry.BadRequest)
	n.fails(post, withSchema(strings.Repeat("[", 100_000)), registry.InvalidSchema)
	n.fails(post, withSchema("{}", `"schemaType":"XML"`), registry.InvalidSchema)
	for _, hasLength := range []bool{true, false} {
		r, _ := http.NewRequest("POST", "/subjects/a/versions", strings.NewReader(strings.Repeat(" ", bodyBytesMax+1)))
		if !hasLength {
			r.ContentLength = -1
		}
		if status, _ := n.send(r); status != http.StatusRequestEntityTooLarge {
			t.Errorf("a large body got %d", status)
		}
	}
	r, _ := http.NewRequest("POST", "/subjects/a/versions", strings.NewReader(avro("x")))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if status, _ := n.send(r); status != http.StatusUnsupportedMediaType {
		t.Errorf("a form got %d", status)
	}
	if held := n.server.bodyBytes.Load(); held != 0 {
		t.Errorf("%d bytes are still held", held)
	}
	n.server.bodyBytes.Store(allBodiesBytesMax)
	n.fails(post, strings.Repeat(" ", bodyChunkBytes)+avro("x"), registry.Unavailable)
	n.register("a", avro("x"), 1, 1)
}

func TestFullRegistry(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	n.ok("PUT /mode/a", `{"mode":"READONLY"}`)
	n.server.opt.BytesMax = 1
	if len(n.server.Warnings()) == 0 {
		t.Error("there is no warning")
	}
	n.fails("POST /subjects/b/versions", avro("x"), registry.NotPermitted)
	n.fails("PUT /config/b", `{"compatibility":"NONE"}`, registry.NotPermitted)
	n.fails("PUT /mode/b", `{"mode":"READONLY"}`, registry.NotPermitted)
	n.register("a", avro("x"), 1, 1)
	n.ok("PUT /mode/a", `{"mode":"READWRITE"}`)
	n.ok("DELETE /subjects/a", "")
	n.ok("DELETE /subjects/a?permanent=true", "")
}

func TestQuotaDelaysRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		alice := []staterecord.QuotaEntity{{Type: metadata.UserEntity, Name: new("alice")}}
		limit := &staterecord.ClientQuota{Entity: alice, Key: metadata.RequestPercentage, Value: 1}
		im, _ := metadata.Empty().Apply(0, 0, []staterecord.Record{limit})
		windows := config.QuotaWindows{Count: 2, Size: time.Second}
		n.server.opt.Quotas = quota.NewManager(env.Real().Clock, func() *metadata.Image { return im }, windows)
		n.allows = func(access.Action) bool {
			time.Sleep(100 * time.Millisecond) // stands for work
			return true
		}
		n.ok("GET /config/a?defaultToGlobal=true", "")
		start := time.Now()
		n.ok("GET /config", "")
		if time.Since(start) == 0 {
			t.Error("a client beyond its quota was not delayed")
		}
	})
}
