package registry

import (
	"encoding/base64"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/registry"
)

func TestKnownIDWithAnotherSubjectNeedsNoController(t *testing.T) {
	n := newNode(t)
	n.register("a", avro("x"), 1, 1)
	n.isCutOff = true
	n.get("/schemas/ids/1/schema?subject=b", record("x"))
	n.fails("GET /schemas/ids/2?subject=b", "", registry.Unavailable)

	n.isCutOff = false
	n.register(":.c:a", avro("y"), 1, 1)
	n.isCutOff = true
	n.get("/contexts/.c/schemas/ids/1/schema?subject=b", record("y"))
	n.fails("GET /schemas/ids/1?subject=b", "", registry.Unavailable) // :.c:b may have it by now
}

func TestOldMetadataDeniesNoSchema(t *testing.T) {
	for _, path := range []string{"/schemas/ids/1", "/schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d"} {
		n := newNode(t)
		n.register("secret", withSchema(`"string"`), 1, 1)
		n.allows = func(a access.Action) bool { return a.Name == "mine" }
		n.fails("GET "+path, "", registry.Forbidden)
		n.newPeer().register("mine", withSchema(`"string"`), 1, 1)
		n.isCutOff = true
		n.fails("GET "+path, "", registry.Unavailable)
		n.isCutOff = false
		n.ok("GET "+path, "", `"subject":"mine"`)
	}
}

func TestReferencesRevealNoHiddenSubject(t *testing.T) {
	n := newNode(t)
	n.register("secret", avro("salary"), 1, 1)
	n.register("direct", user("secret", 1), 1, 2)
	const references = `"references":[{"name":"User","subject":"direct","version":1}]`
	n.register("indirect", withSchema(`["User"]`, references), 1, 3)
	const check = "POST /compatibility/subjects/direct/versions?verbose=true"
	probe := withSchema(`{"type":"record","name":"User","fields":[{"name":"r","type":` + record() + `}]}`)
	n.ok("PUT /config", `{"compatibility":"FULL"}`)
	n.ok(check, probe, "salary")
	message := n.fails("DELETE /subjects/direct", "", registry.ReferenceExists)
	if !strings.Contains(message, "indirect") {
		t.Errorf("the referrer is not named: %s", message)
	}

	n.allows = func(a access.Action) bool { return a.Name != "secret" }
	n.ok("GET /schemas/ids/2", "")
	n.fails("GET /schemas/ids/2?format=resolved", "", registry.Forbidden)
	n.fails("GET /subjects/indirect/versions/1?format=resolved", "", registry.Forbidden)
	_, response := n.call(check, probe)
	if strings.Contains(response, "salary") || !strings.Contains(response, "false") {
		t.Errorf("got %s", response)
	}

	n.allows = func(a access.Action) bool { return a.Name != "indirect" }
	message = n.fails("DELETE /subjects/direct", "", registry.ReferenceExists)
	if strings.Contains(message, "indirect") {
		t.Errorf("the referrer is named: %s", message)
	}
}

func TestDescriptorWithUnknownOptionIsNotStoredWithoutIt(t *testing.T) {
	options := new(descriptorpb.FileOptions)
	options.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 50_000, protowire.VarintType), 1))
	encoded, err := proto.Marshal(&descriptorpb.FileDescriptorProto{
		MessageType: []*descriptorpb.DescriptorProto{{Name: new("M")}},
		Options:     options,
	})
	if err != nil {
		t.Fatal(err)
	}
	descriptor := base64.StdEncoding.EncodeToString(encoded)
	n := newNode(t)
	const post, protobuf = "POST /subjects/a/versions", `"schemaType":"PROTOBUF"`
	message := n.fails(post, withSchema(descriptor, protobuf), registry.InvalidSchema)
	if !strings.Contains(message, "option") {
		t.Errorf("got %s", message)
	}
	n.ok("PUT /mode", `{"mode":"IMPORT"}`)
	n.fails(post, withSchema(descriptor, protobuf, `"id":1`), registry.InvalidSchema)
	n.ok(post+"?unparsed=true", withSchema(descriptor, protobuf, `"id":1`), descriptor)
}

func TestReservedIDsStayFreeForAnImport(t *testing.T) {
	n := newNode(t)
	n.ok("PUT /schemas/max-id", `{"maxId":7}`)
	n.ok("PUT /schemas/max-id", `{"maxId":3}`)
	n.fails("PUT /schemas/max-id", `{}`, registry.BadRequest)
	n.register("a", avro("x"), 1, 8)
	n.register(":.c:a", avro("x"), 1, 1)
	n.ok("PUT /mode/b", `{"mode":"IMPORT"}`)
	n.register("b", withSchema(record("y"), `"id":7`), 1, 7)
	n.ok("PUT /mode", `{"mode":"READONLY"}`)
	n.fails("PUT /schemas/max-id", `{"maxId":9}`, registry.NotPermitted)
}
