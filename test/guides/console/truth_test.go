package console

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/test/support/freeport"
	"github.com/moldau/moldau/test/support/subject"
)

// faultyProxy serves the console below a path prefix, and mishandles the requests to one path of its API.
type faultyProxy struct {
	url   string
	fault atomic.Pointer[fault]
}

type fault struct {
	path   string // a suffix; "" matches all of the API
	handle func(w http.ResponseWriter, r *http.Request, console http.Handler)
}

func startFaultyProxy(t *testing.T, node *subject.Node) *faultyProxy {
	p := new(faultyProxy)
	console := http.StripPrefix("/kafka", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.HTTP}))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f := p.fault.Load()
		if f != nil && strings.Contains(r.URL.Path, "/api/") && strings.HasSuffix(r.URL.Path, f.path) {
			f.handle(w, r, console)
			return
		}
		console.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	p.url = server.URL + "/kafka"
	return p
}

func hang(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
	_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice a closed connection
	<-r.Context().Done()
}

// loseResponse breaks the response off after its header, so that the browser does not repeat the request.
func loseResponse(w http.ResponseWriter, r *http.Request, console http.Handler) {
	console.ServeHTTP(httptest.NewRecorder(), r)
	w.Header().Set("Content-Length", "100")
	w.WriteHeader(http.StatusOK)
}

func failWith502(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	w.WriteHeader(http.StatusBadGateway)
}

func TestSilentNodeIsNoticed(t *testing.T) {
	skipInSample(t)
	proxy := startFaultyProxy(t, subject.StartNode(t))
	b := openTab(t, proxy.url)
	b.visit("/", "The cluster is healthy")
	proxy.fault.Store(&fault{handle: hang})
	frozen := time.Now()
	b.see("has not answered yet", "This page shows the state of")
	if took := time.Since(frozen); took > 15*time.Second {
		t.Errorf("the notice has taken %v", took)
	}
	b.await(`() => getComputedStyle(document.querySelector('.content')).filter === 'grayscale(1)'`)
	b.click("Topics")
	b.see("has not answered yet")
	proxy.fault.Store(nil)
	b.visit("/", "The cluster is healthy")
	b.awaitCount(".outdated", 0)
}

func TestUnansweredActions(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "moldau.schema.registry.listener=127.0.0.1:0")
	connect(t, node.Address).createTopic("orders", 1, 1)
	proxy := startFaultyProxy(t, node)
	b := openTab(t, proxy.url)
	b.visit("/topic?name=orders", "No records")

	proxy.fault.Store(&fault{path: "/schema", handle: failWith502})
	b.click("Produce record")
	b.see("Cannot tell whether the topic has a schema")
	b.awaitCount("dialog", 0)

	proxy.fault.Store(&fault{path: "/produce", handle: loseResponse})
	b.click("Produce record")
	b.fill("value", "typed", "valueFormat", "null")
	b.await(`() => document.querySelector('[name=value]').value === ''`)
	b.fill("value", "sent")
	b.click("Produce")
	b.see("it is unknown whether this was done")

	proxy.fault.Store(&fault{path: "/produce", handle: hang})
	b.click("Produce")
	b.await(`() => [...document.querySelectorAll('dialog button')].find((e) => e.textContent === 'Cancel').disabled`)
}

func TestPastedNamesAreTrimmed(t *testing.T) {
	skipInSample(t)
	b := openTab(t, "http://"+subject.StartNode(t).HTTP)
	b.visit("/topics", "No topics yet")
	b.click("Create topic")
	b.fill("name", " payroll ")
	b.click("Create")
	b.await(`() => document.title === 'payroll · Moldau'`)
}

func TestAbortLeavesALaterTransactionAlone(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.TransactionalID("checkout-1"), kgo.TransactionTimeout(10*time.Minute))
	cl.createTopic("orders", 1, 1)
	must(t, cl.BeginTransaction())
	cl.produce(orders(1)...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/transactions", "checkout-1")
	b.click("Abort")
	must(t, cl.EndTransaction(t.Context(), kgo.TryCommit))
	must(t, cl.BeginTransaction())
	cl.produce(orders(1)...)
	b.click("Abort transaction")
	b.see("That transaction has ended")
	must(t, cl.EndTransaction(t.Context(), kgo.TryCommit))
}

func TestDownloadIsInTheOrderOfOffsets(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.DefaultProduceTopic("orders"))
	cl.createTopic("orders", 1, 1)
	cl.produce(kgo.KeyStringRecord("k", "NEW"), kgo.KeyStringRecord("k", "PAID"), kgo.KeyStringRecord("k", "SHIPPED"))
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders", "3 records")
	b.page.MustEval(`() => { URL.createObjectURL = (blob) => { blob.text().then((t) => window.saved = t); return 'data:,' } }`)
	b.click("Download")
	b.await(`() => window.saved?.match(/NEW|PAID|SHIPPED/g).join() === 'NEW,PAID,SHIPPED'`)
}

func TestResendChangesOnlyWhatItShows(t *testing.T) {
	skipInSample(t)
	registryAddress := freeAddress(t)
	node := subject.StartNode(t, "moldau.schema.registry.listener="+registryAddress)
	registry, err := sr.NewClient(sr.URLs("http://" + registryAddress))
	must(t, err)
	cl := connect(t, node.Address)
	for _, topic := range []string{"ints", "strings", "texts"} {
		cl.createTopic(topic, 1, 1)
	}
	for _, kind := range []string{"int", "string"} {
		schema := `{"type":"record","name":"R","fields":[{"name":"f","type":"` + kind + `"}]}`
		_, err := registry.CreateSchema(t.Context(), kind+"s-value", sr.Schema{Schema: schema})
		must(t, err)
	}
	cl.produce(&kgo.Record{Topic: "ints", Value: []byte("\x00\x00\x00\x00\x01\x02")})
	cl.produce(&kgo.Record{Topic: "texts", Value: []byte("one\r\ntwo")})
	b := openTab(t, "http://"+node.HTTP)
	expectLast := func(topic, want string) {
		t.Helper()
		b.see("Wrote offset")
		reader := connect(t, node.Address, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd().Relative(-1)))
		if got := reader.PollFetches(t.Context()).Records()[0].Value; string(got) != want {
			t.Errorf("%s has %q, want %q", topic, got, want)
		}
	}

	b.visit("/topic?name=ints&record=0:0", `"f": 1`)
	b.click("Resend")
	b.fill("topic", "strings")
	b.click("Produce")
	b.see("expected string, got a number")
	b.fill("value", `{"f":"a"}`)
	b.click("Produce")
	expectLast("strings", "\x00\x00\x00\x00\x02\x02a")

	b.visit("/topic?name=texts&record=0:0", "two")
	b.click("Resend")
	b.fill("value", "one\nthree")
	b.click("Produce")
	expectLast("texts", "one\r\nthree")
}

func freeAddress(t *testing.T) string {
	ports, err := freeport.Reserve(1)
	must(t, err)
	return fmt.Sprint("127.0.0.1:", ports[0])
}

func TestHangingRegistryIsReported(t *testing.T) {
	skipInSample(t)
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { hang(w, r, nil) }))
	t.Cleanup(func() {
		registry.CloseClientConnections()
		registry.Close()
	})
	node := subject.StartNode(t, "moldau.console.schema.registry.url="+registry.URL)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	cl.produce(orders(1)...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders", "1 record")
	b.click("Produce record")
	b.see("Cannot tell whether the topic has a schema")
}

// misspelling also subscribes to a topic that does not exist, as the Java client does. kgo leaves it out.
type misspelling struct{ kgo.GroupBalancer }

func (m misspelling) JoinGroupMetadata(topics []string, owned map[string][]int32, generation int32) []byte {
	return m.GroupBalancer.JoinGroupMetadata(append(topics, "ordres"), owned, generation)
}

func TestLagWithoutACommitIsALowerBound(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	cl.createTopic("orders", 2, 1)
	cl.produce(&kgo.Record{Topic: "orders", Partition: 0}, &kgo.Record{Topic: "orders", Partition: 1})
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 0, -1)
	must(t, cl.admin.CommitAllOffsets(t.Context(), "billing", offsets))
	consumer := connect(t, node.Address, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.Balancers(misspelling{kgo.RangeBalancer()}), kgo.DisableAutoCommit())
	background(t, func(ctx context.Context) {
		for ctx.Err() == nil {
			consumer.PollFetches(ctx)
		}
	})
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/groups", "billing Stable classic orders at least 1")
	b.visit("/topics", "at least 1")
	b.visit("/group?name=billing", "Lag at least 1", "Records at least 1", "topics that do not exist", "ordres")
	b.visit("/metrics", `moldau_group_uncommitted_partition{consumergroup="billing",topic="orders",partition="1"} 1`)
}

func TestPagesLeadToAnOpenTransaction(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.TransactionalID("checkout-1"), kgo.TransactionTimeout(10*time.Minute))
	cl.createTopic("orders", 1, 1)
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		must(t, cl.BeginTransaction())
		cl.produce(orders(1)...)
		must(t, cl.EndTransaction(t.Context(), outcome))
	}
	must(t, cl.BeginTransaction())
	cl.produce(orders(1)...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders&uncommitted=on", "3 records", "Not yet visible 0 4", "Aborted 0 2")
	b.awaitCount(".record .badge", 2)
	b.see("wait for a transaction", "in partition 0 of orders")
	b.click("checkout-1")
	b.see("Open transactions", "orders 0")
}

func TestTimelineOpensTheRecordsOfABar(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	for _, hours := range []time.Duration{20, 10, 10} {
		cl.produce(&kgo.Record{Topic: "orders", Timestamp: time.Now().Add(-hours * time.Hour)})
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders", "Records over time", "An estimate, per 1 h", "3 records")
	b.inspect("timeline")
	b.clickOn(`.bars a[title^="About 2 records"]`, "")
	b.awaitCount(".record", 2)
}

func TestFormsSayWhatHasHappened(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "moldau.schema.registry.listener="+freeAddress(t))
	b := openTab(t, "http://"+node.HTTP)
	register := func(name, text, references, outcome string) {
		t.Helper()
		b.visit("/schemas")
		b.click("Register schema")
		b.fill("name", name, "type", "PROTOBUF", "text", `syntax = "proto3"; `+text, "references", references)
		b.click("Register")
		b.see(outcome)
	}
	register("money", "message Money { int32 cents = 1; }", "", "Registered schema 1")
	register("money", "message Money { int32 cents = 1; }", "", "This is already version 1")
	register("orders-value", `import "money.proto"; message A {} message B { Money total = 1; }`,
		"money.proto=money:latest", "Registered schema 2")

	b.visit("/topics")
	b.click("Create topic")
	b.fill("name", "orders", "partitions", "99999999999", "time", "2d")
	b.click("Create")
	b.see("The value for partitions is too large")
	b.fill("partitions", "1")
	b.click("Create")
	b.see("Retention 2 d")
	b.click("Produce record")
	b.fill("value", `{"total":{"cents":5}}`, "valueMessage", "B")
	b.click("Produce")
	b.see("Wrote offset 0", `{"total":{"cents":5}}`)

	b.visit("/quotas")
	b.click("Set quota")
	b.fill("type", "both", "name", "alice", "client", "app", "value", "1MiB")
	b.click("Set")
	b.see("client-id app", "user alice", "1,048,576")
}

func TestFailedLogoutSaysSo(t *testing.T) {
	skipInSample(t)
	proxy := startFaultyProxy(t, subject.StartNode(t))
	proxy.fault.Store(&fault{path: "/session", handle: func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"loggedIn":true,"user":"alice"}`)
	}})
	b := openTab(t, proxy.url)
	b.visit("/topics", "alice")
	proxy.fault.Store(&fault{path: "/logout", handle: failWith502})
	b.click("Log out")
	b.see("You are still logged in")
}
