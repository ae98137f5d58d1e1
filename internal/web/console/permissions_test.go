package console

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
)

func (b *browser) get(path string, result any) {
	b.t.Helper()
	text, _ := b.expect(200, "GET /api/"+path, "")
	must(b.t, json.Unmarshal([]byte(text), result))
}

// offeredActions returns the sorted actions that the pages about an object offer.
func (b *browser) offeredActions(name string) string {
	b.t.Helper()
	var offered map[string]bool
	b.get("permissions?name="+name, &offered)
	maps.DeleteFunc(offered, func(_ string, isOffered bool) bool { return !isOffered })
	return strings.Join(slices.Sorted(maps.Keys(offered)), " ")
}

func TestReadOnlyMode(t *testing.T) {
	b := startBroker(t, "moldau.console.read.only=true")
	for route := range b.console.sessionRoutes() {
		switch {
		case route == "POST /api/topic/records" || route == "POST /api/topic/download":
			b.expect(404, route, `{"name":"missing","from":"end"}`)
		case strings.HasPrefix(route, "GET "):
			if !onlyReads(route) {
				t.Errorf("%s is not available", route)
			}
		default:
			text, _ := b.expect(403, route, `{"name":"t"}`)
			if !strings.Contains(text, "moldau.console.read.only") {
				t.Errorf("%s responds with %s", route, text)
			}
		}
	}
	if text, _ := b.expect(200, "GET /api/topics", ""); text != "[]\n" {
		t.Errorf("the topics are %s", text)
	}
	const want = "describeCluster describeClusterConfigs describeTopicConfigs readConnectors readRecords"
	if got := b.offeredActions("t"); got != want {
		t.Errorf("the console offers %q, want %q", got, want)
	}
}

func TestOfferedActions(t *testing.T) {
	b := startBroker(t, "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0", authorizer,
		"super.users=User:ANONYMOUS;User:root",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule "+
			`required user_root="secret" user_ann="secret";`)
	logIn := func(user string) {
		b.post("login", map[string]string{"mechanism": "PLAIN", "username": user, "password": "secret"}, nil)
	}
	var acls []admin.ACL
	for _, line := range []string{
		"ALLOW CREATE topic prefixed shop.",
		"ALLOW WRITE topic prefixed shop.",
		"ALLOW CREATE topic literal unseen",
		"DENY WRITE topic literal shop.audit",
		"ALLOW READ topic literal orders",
		"ALLOW READ group literal billing",
		"ALLOW ALTER_CONFIGS cluster literal kafka-cluster",
	} {
		acl := admin.ACL{Principal: "User:ann", Host: "*"}
		_, err := fmt.Sscan(line, &acl.Permission, &acl.Operation, &acl.ResourceType, &acl.Pattern, &acl.Name)
		must(t, err)
		acls = append(acls, acl)
	}
	logIn("root")
	b.post("acl/create", acls, nil)
	var onTopic struct{ ACLs []admin.ACL }
	b.get("acls?topic=shop.audit", &onTopic)
	if len(onTopic.ACLs) != 3 {
		t.Errorf("the ACLs of shop.audit are %v", onTopic.ACLs)
	}

	logIn("ann")
	b.expect(200, "GET /api/topics", "") // waits for the first sample
	b.expect(200, "GET /api/groups", "")
	metrics, _ := b.expect(200, "GET /metrics", "")
	if !strings.Contains(metrics, `moldau_audit_events_total{event="denied"} 1`+"\n") {
		t.Error("want one denial, of the topic __consumer_offsets, for the sample and the list of groups together")
	}
	const everywhere = "alterClusterConfigs createTopic describeClusterConfigs registerSubject resend "
	for name, more := range map[string]string{
		"shop.carts":       "produce registerVersion",
		"shop.audit":       "",
		"shop.audit-value": "produce", // as a subject, it has the ACLs of shop.audit
		"orders":           "readRecords",
		"billing":          "resetOffsets",
	} {
		want := strings.Join(slices.Sorted(strings.FieldsSeq(everywhere+more)), " ")
		if got := b.offeredActions(name); got != want {
			t.Errorf("%s: the console offers %q, want %q", name, got, want)
		}
	}
	b.expect(403, "GET /api/broker/traffic?id=1", "")
	b.post("topic/create", newTopic{Name: "unseen"}, nil) // ann may not describe it
	b.expect(403, "GET /api/clients", "")
	b.expect(403, "GET /api/client?instance=x", "")

	for name, code := range map[string]int{"secret": 403, "shop.missing": 404} {
		b.expect(200, "GET /api/topics", "")
		b.expect(code, "GET /api/topic?name="+name, "")
		if text, _ := b.expect(200, "GET /api/topics", ""); text != "[]\n" {
			t.Errorf("after a request for %s, the topics are %s", name, text)
		}
	}
}

func TestBrokerPage(t *testing.T) {
	b := startBroker(t)
	b.expect(404, "GET /api/broker?id=7", "")
	var traffic admin.TrafficRates
	b.get("broker/traffic?id=1", &traffic)
	isConsole := func(c admin.ClientRates) bool { return c.ID == "moldau-console" && c.Host == "127.0.0.1" }
	if !slices.ContainsFunc(traffic.Clients, isConsole) || traffic.Rates.BytesIn != nil {
		t.Errorf("the first reading is %+v", traffic)
	}
	b.get("broker/traffic?id=1", &traffic)
	if rate := traffic.Rates.BytesIn; rate == nil || *rate <= 0 || len(traffic.Requests) == 0 {
		t.Errorf("the second reading is %+v", traffic)
	}

	b.post("broker/config", configChange{Name: "1", Key: "message.max.bytes", Value: new("2000000")}, nil)
	b.post("broker/config", configChange{Key: "log.segment.bytes", Value: new("1000000000")}, nil)
	b.expect(422, "POST /api/broker/config", `{"name":"1","key":"node.id","value":"2"}`)
	var page struct{ Configs part[[]documentedConfig] }
	b.get("broker?id=1", &page)
	sources := map[string]string{}
	for _, c := range page.Configs.Value {
		sources[c.Key] = c.Source
	}
	if one, all := sources["message.max.bytes"], sources["log.segment.bytes"]; one != "broker" || all != "cluster" {
		t.Errorf("the sources of the changed configs are %q and %q", one, all)
	}
}
