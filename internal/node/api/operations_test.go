package api

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// send is an adminop.Sender.
func (h *harness) send(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	return h.finish(h.start(req), req), nil
}

// callByName runs any operation, with a request and a response in JSON.
func (h *harness) callByName(name, request string) (string, error) {
	op := adminop.Op[json.RawMessage, json.RawMessage]{Name: name}
	response, err := op.Call(h.t.Context(), h.send, []byte(request))
	return string(response), err
}

// fixedRegistry is a RegistryClient.
type fixedRegistry struct{ im *metadata.Image }

func (r fixedRegistry) Local() *metadata.Image                           { return r.im }
func (r fixedRegistry) Current(context.Context) (*metadata.Image, error) { return r.im, nil }

// TestEveryOperationAuthorizes states the permissions independently of the table. It calls each row
// without any permission, and without each single one. A row that is missing here fails.
func TestEveryOperationAuthorizes(t *testing.T) {
	describe := clusterAction(access.Describe)
	alter := clusterAction(access.Alter)
	node := clusterAction(access.ClusterAction)
	onGroup := func(op access.Operation) []access.Action {
		return []access.Action{{Operation: op, Resource: access.Group, Name: "g"}}
	}
	cases := map[string]struct {
		needs    []access.Action
		request  string
		filtered string // the response of an operation that omits what the caller may not see
	}{
		"DescribeNode":        {needs: describe},
		"ReadDiagnostic":      {needs: alter},
		"DescribeTraffic":     {needs: describe},
		"ListRefusals":        {needs: describe},
		"ListWarnings":        {needs: describe},
		"ListSuspects":        {needs: describe},
		"ListStorageProblems": {needs: describe},
		"ListReplicaFaults":   {filtered: "null"},
		"CheckPermissions":    {request: `[{"operation":3,"resource":2,"name":"t"}]`, filtered: "[false]"},
		"ComparePassword":     {needs: slices.Concat(describe, alter)},
		"Backup":              {needs: slices.Concat(describe, node)},
		"ListSetAside":        {needs: describe},
		"ListDeleted":         {needs: describe},
		"PurgeDeleted":        {needs: slices.Concat(alter, topicAction(access.Delete)), request: `"t"`},
		"RestoreTopic": {
			needs:   slices.Concat(alter, topicAction(access.Create)),
			request: `{"topic":"t"}`,
		},
		"CheckRestoreTopic": {
			needs:   slices.Concat(alter, topicAction(access.Create)),
			request: `{"topic":"t"}`,
		},
		"ReadSetAside":         {needs: slices.Concat(alter, topicAction(access.Read))},
		"DeleteSetAside":       {needs: slices.Concat(alter, topicAction(access.Delete))},
		"DescribeRemoteLogs":   {needs: topicAction(access.Describe), request: `{"Topic":"t"}`},
		"AttachRemoteLogs":     {needs: slices.Concat(alter, topicAction(access.Create)), request: `{"Topic":{"Topic":"t"}}`},
		"RepairRemoteSegment":  {needs: alter},
		"DescribeQueue":        {needs: onGroup(access.Describe), request: `{"group":"g"}`},
		"Redrive":              {needs: onGroup(access.Read), request: `{"group":"g"}`},
		"PurgeQueue":           {needs: onGroup(access.AlterConfigs), request: `{"group":"g"}`},
		"DescribeMirrors":      {needs: describe},
		"CommandMirror":        {needs: alter},
		"ListMirrorPartitions": {needs: describe},
		"ListMirroredTopics":   {filtered: "{}"},
		"ChangeMirror":         {needs: alter},
		"TakeSnapshot":         {needs: node},
		"DescribeSource":       {needs: node},
		"ExportSchemas":        {filtered: `{"clusterId":"test-cluster"}`}, // see also the next test
	}
	denials := map[access.Resource]errcode.Code{
		access.Cluster: errcode.ClusterAuthorizationFailed,
		access.Group:   errcode.GroupAuthorizationFailed,
		access.Topic:   errcode.TopicAuthorizationFailed,
	}
	h := newHarness(t)
	h.Partitions.Get(h.createTopic("t", 1), 0).Fail(errors.New("/data is gone"))
	h.SetAsideStore = new(oneSetAsideLog)
	h.Registry = fixedRegistry{h.Image()}
	for _, o := range operations {
		spec, _, _ := o.describe()
		c, ok := cases[spec.Name]
		if !ok {
			t.Errorf("%s has no case", spec.Name)
			continue
		}
		request := cmp.Or(c.request, "null")
		h.auth.deny = func(access.Action) bool { return true }
		got, err := h.callByName(spec.Name, request)
		if got != c.filtered || (len(c.needs) > 0 && adminop.CodeOf(err) != denials[c.needs[0].Resource]) {
			t.Errorf("%s without permissions returns %s, %v", spec.Name, got, err)
		}
		for _, denied := range c.needs {
			h.auth.deny = func(a access.Action) bool {
				a = access.Action{Operation: a.Operation, Resource: a.Resource, Name: a.Name}
				return a == denied || a.Operation == access.Create // on the cluster, it stands for all topics
			}
			if got, err := h.callByName(spec.Name, request); adminop.CodeOf(err) != denials[denied.Resource] {
				t.Errorf("%s without %+v returns %s, %v", spec.Name, denied, got, err)
			}
		}
		if got, want := h.operations[spec.Name].requests.Load(), int64(1+len(c.needs)); got != want {
			t.Errorf("%s has counted %d requests, want %d", spec.Name, got, want)
		}
	}
}

func TestRestoreTopicNeedsEachPermission(t *testing.T) {
	h := newHarness(t)
	for _, denied := range []access.Operation{access.Read, access.Write, access.AlterConfigs, access.Delete} {
		h.auth.deny = func(a access.Action) bool { return a.Operation == denied }
		_, err := h.callByName("RestoreTopic", `{"topic":"t","replace":true}`)
		if adminop.CodeOf(err) != errcode.TopicAuthorizationFailed {
			t.Errorf("without %v, the result is %v", denied, err)
		}
	}
}

func TestExportOmitsSchemasWithoutPermissions(t *testing.T) {
	h := newHarness(t)
	im, _ := h.Image().Apply(h.Image().Offset()+1, h.Image().Epoch(), []staterecord.Record{
		&staterecord.RegistrySchema{Context: ".", ID: 1, SchemaContent: staterecord.SchemaContent{Format: "AVRO", Text: `"int"`}},
		&staterecord.RegistryVersion{Subject: "secret-value", Version: 1, ID: 1},
	})
	h.Registry = fixedRegistry{im}
	for _, isDenied := range []bool{false, true} {
		h.auth.deny = func(access.Action) bool { return isDenied }
		resp, err := adminop.ExportSchemas.Call(t.Context(), h.send, mirrorctl.SchemasRequest{})
		if err != nil {
			t.Fatal(err)
		}
		r, err := gzip.NewReader(bytes.NewReader(resp.Export))
		if err != nil {
			t.Fatal(err)
		}
		if export, err := io.ReadAll(r); err != nil || bytes.Contains(export, []byte("secret")) == isDenied {
			t.Errorf("denied %t: the export is %s, %v", isDenied, export, err)
		}
	}
}

func TestDescribeMirrorsChangesNothing(t *testing.T) {
	h := newHarness(t)
	var got mirrorctl.Action
	h.MirrorCommand = func(_ context.Context, c mirrorctl.Command) (mirrorctl.Reply, ident.BrokerID) {
		got = c.Action
		return mirrorctl.Reply{}, ident.NoBroker
	}
	_, err := adminop.DescribeMirrors.Call(t.Context(), h.send, mirrorctl.Command{Action: mirrorctl.Delete})
	if err != nil || got != mirrorctl.Describe {
		t.Errorf("the action is %q, and the error %v", got, err)
	}
}

func TestInvalidOperations(t *testing.T) {
	h := newHarness(t)
	expect := func(name, request string, want errcode.Code) {
		t.Helper()
		if _, err := h.callByName(name, request); adminop.CodeOf(err) != want {
			t.Errorf("%s %.20s: got %v, want %v", name, request, err, want)
		}
	}
	// The response is that of Apache Kafka.
	if _, err := h.callByName("Unknown", "null"); !errors.Is(err, adminop.ErrUnsupported) {
		t.Errorf("an unknown operation returns %v", err)
	}
	expect("Redrive", `"text"`, errcode.InvalidRequest)
	expect("AttachRemoteLogs", `"text"`, errcode.InvalidRequest)
	expect("ListMirrorPartitions", `"`+strings.Repeat("m", 1<<20)+`"`, errcode.InvalidRequest)
	h.controllerErr = cluster.ErrNoController
	expect("ChangeMirror", "null", errcode.RequestTimedOut)
	h.listener.Kind = onController
	expect("Backup", "null", errcode.MismatchedEndpointType)
}

// Without an authorizer, a client has CLUSTER_ACTION too.
func TestPrivateRoutesRefuseClients(t *testing.T) {
	h := newHarness(t)
	for key := range privateRoutes {
		_, err := h.start(wire.NewPrivateRequest(key, nil)).Await(t.Context().Done())
		if err == nil || !strings.Contains(err.Error(), "only to nodes") {
			t.Errorf("%s returns %v", key, err)
		}
	}
}

var rewrite = flag.Bool("rewrite", false, "regenerate docs/reference/operations.md")

const operationsIntro = `<!-- Generated by make docs from internal/node/api/operations.go. -->

# Moldau's own operations

The command line, the console and mirrors use these operations for what Kafka's protocol does not offer.
Their names appear in the audit log, and in the metric ~moldau_operation_requests_total~.

An operation travels in tagged field 10000 of [DescribeCluster](protocol.md#describecluster), as its name, a space and a
request in JSON. The response has JSON in the same field, and any binary data in field 10001. A failure sets the error
message of DescribeCluster. Apache Kafka ignores the field, and the command then manages without or says that it needs Moldau.

A broker refuses an operation that changes something if the request has a field that the broker does not know.
It ignores such a field in an operation that only reads.

| Operation | What it does | Permissions | Served by |
|---|---|---|---|
`

func TestOperationsReference(t *testing.T) {
	const path = "../../../docs/reference/operations.md"
	declarations, err := os.ReadFile("../../proto/adminop/operations.go")
	if err != nil {
		t.Fatal(err)
	}
	page := bytes.NewBufferString(strings.ReplaceAll(operationsIntro, "~", "`"))
	for _, o := range operations {
		spec, needs, anyListener := o.describe()
		summary := regexp.MustCompile(`(?m)^\t// ` + spec.Name + ` (.*)\.$`).FindSubmatch(declarations)
		if summary == nil {
			t.Fatalf("adminop.%s needs a comment of one line", spec.Name)
		}
		var parts []string
		for _, op := range needs.cluster {
			parts = append(parts, op.String()+" on the cluster")
		}
		if needs.group != 0 {
			parts = append(parts, needs.group.String()+" on the group")
		}
		if needs.inHandler != "" {
			parts = append(parts, needs.inHandler)
		}
		servedBy := "a broker"
		if spec.OnController {
			servedBy = "the active controller, through any node"
		} else if anyListener {
			servedBy = "any node"
		}
		needed := cmp.Or(strings.Join(parts, " and "), "none")
		fmt.Fprintf(page, "| %s | %s | %s | %s |\n", spec.Name, summary[1], needed, servedBy)
	}
	if *rewrite {
		if err := os.WriteFile(path, page.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); err != nil || !bytes.Equal(have, page.Bytes()) {
		t.Errorf("%s is out of date: run make docs (%v)", path, err)
	}
}
