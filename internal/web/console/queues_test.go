package console

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// TestQueuesFollowACLs grants a user the documented permissions step by step.
func TestQueuesFollowACLs(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	b := startWithSASL(t, "sasl.enabled.mechanisms=PLAIN", "moldau.sasl.initial.users=alice:p",
		authorizer, "super.users=User:ANONYMOUS", "share.coordinator.state.topic.num.partitions=1")
	address, _, _ := strings.Cut(b.info.Bootstrap, ",")
	root, err := kgo.NewClient(kgo.SeedBrokers(address))
	must(t, err)
	defer root.Close()
	_, err = queue.Create(t.Context(), admin.NewClient(root), queue.Spec{Name: "jobs"})
	must(t, err)
	must(t, root.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Value: []byte("secret")}).FirstErr())
	consumer, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"),
		kgo.ShareMaxRecordsStrict())
	must(t, err)
	must(t, consumer.PollFetches(t.Context()).Err())
	consumer.MarkAcks(kgo.AckReject)
	must(t, consumer.FlushAcks(t.Context()))
	consumer.Close()

	allow := func(acls *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
		acls.Allow("User:alice").ResourcePatternType(kadm.ACLPatternPrefixed).Operations(operations...)
		_, err := kadm.NewClient(root).CreateACLs(t.Context(), acls)
		must(t, err)
	}
	cookie := b.logIn(200, "PLAIN", "alice", "p")
	expect := func(code int, request, body, want string) {
		t.Helper()
		if text, _ := b.expect(code, request, body, "Cookie", cookie); !strings.Contains(text, want) {
			t.Errorf("%s: no %q in %s", request, want, text)
		}
	}
	const redrive, read = `{"name":"jobs"}`, `{"name":"dlq.jobs","queue":"jobs","from":"start"}`
	expect(200, "GET /api/queues", "", "[]")
	expect(403, "GET /api/queue?name=jobs", "", "")

	allow(kadm.NewACLs().Groups("jobs"), kadm.OpDescribe, kadm.OpDescribeConfigs)
	allow(kadm.NewACLs().Topics("jobs", "dlq.jobs"), kadm.OpDescribe)
	poll.Until(t, "the record is dead", func() bool {
		var q queue.Description
		text, _ := b.expect(200, "GET /api/queue?name=jobs", "", "Cookie", cookie)
		must(t, json.Unmarshal([]byte(text), &q))
		return q.Unfinished() == 0 && *q.Dead == queue.DeadLetterCount{Records: 1, IsUpperBound: true}
	})
	expect(403, "POST /api/topic/records", read, "")
	expect(403, "POST /api/queue/redrive", redrive, "")

	allow(kadm.NewACLs().Topics("jobs", "dlq.jobs"), kadm.OpRead)
	expect(200, "POST /api/topic/records", read, `"origin":{"topic":"jobs","partition":0,"offset":0`)
	expect(403, "POST /api/queue/redrive", redrive, "")
	expect(200, "GET /api/queue?name=jobs", "", `"dead":{"records":1}`)

	allow(kadm.NewACLs().Groups("jobs"), kadm.OpRead)
	expect(200, "POST /api/queue/redrive", redrive, `"redriven":1`)
	expect(200, "POST /api/topic/records", read, `"records":[]`)
}
