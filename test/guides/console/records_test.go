package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/test/support/subject"
)

// client is a Kafka client that sets up and checks the cluster behind the console's back.
type client struct {
	*kgo.Client
	t     *testing.T
	admin *kadm.Client
}

func connect(t *testing.T, address string, opts ...kgo.Opt) client {
	t.Helper()
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address), kgo.MetadataMinAge(100*time.Millisecond))...)
	must(t, err)
	t.Cleanup(cl.Close)
	return client{cl, t, kadm.NewClient(cl)}
}

func (c client) createTopic(name string, partitions int32, replicas int16) {
	c.t.Helper()
	_, err := c.admin.CreateTopic(c.t.Context(), partitions, replicas, nil, name)
	must(c.t, err)
}

func (c client) produce(records ...*kgo.Record) {
	c.t.Helper()
	must(c.t, c.ProduceSync(c.t.Context(), records...).FirstErr())
}

// orders returns n records, one second apart, of which the last is a minute old.
func orders(n int) (records []*kgo.Record) {
	first := time.Now().Truncate(time.Second).Add(-time.Minute - time.Duration(n)*time.Second)
	for i := range n {
		records = append(records, &kgo.Record{
			Topic:     "orders",
			Key:       fmt.Append(nil, "customer-", i%17),
			Timestamp: first.Add(time.Duration(i) * time.Second),
			Value: fmt.Appendf(nil,
				`{"order":"A-%04d","total":%d.5,"paid":true,"items":[{"sku":"X1","id":9007199254740993}]}`, i, i%90),
		})
	}
	return records
}

const markup = `<img src=x onerror=alert(1)><script>alert(2)</script>`

func TestTopicLifecycle(t *testing.T) {
	node := subject.StartNode(t)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/", "The cluster is healthy", node.Address)
	b.click("Create topic")
	b.fill("name", "not valid")
	b.click("Create")
	b.see("a character other than")
	b.fill("name", "events", "partitions", "2", "configs", "retention.ms=86400000")
	b.click("Create")
	b.see("No records")

	b.click("Produce record")
	b.fill("key", markup, "value", "{", "valueFormat", "json", "partition", "1", "headers", "<b>="+markup[:5])
	b.click("Produce")
	b.see("Invalid value")
	b.fill("value", `{"html":"`+markup+`"}`)
	b.click("Produce")
	b.see("Wrote offset 0 of partition 1")
	b.clickOn(".record", "")
	b.see(`"html": "`+markup+`"`, "<b> <img")
	b.awaitCount("main img, main script, main b", 0)
	b.inspect("markup")

	b.click("Configuration")
	b.see("86400000 (1 d)")
	b.inspect("configs")
	b.click("Edit")
	b.fill("value", "7200000")
	b.click("Save")
	b.see("events: retention.ms=2h can make the brokers delete records")
	b.inspect("risk")
	b.acceptRisk()
	b.fill("value", "3600000") // the consent was for another value
	b.click("Save")
	b.see("retention.ms=1h can make")
	b.acceptRisk()
	b.click("Save")
	b.see("3600000 (1 h)")

	b.click("Manage")
	b.inspect("manage")
	b.click("Add partitions")
	b.fill("partitions", "3")
	b.click("Add")
	b.see("new records of a key can go to another partition")
	b.acceptRisk()
	b.click("Add")
	b.see("Partitions 3")
	b.click("Delete records")
	b.fill("confirmation", "events")
	b.click("Delete records")
	b.see("Offsets 0")
	b.click("Protect topic")
	b.click("Protect topic")
	b.see("Protection On")
	b.click("Remove protection")
	b.click("Remove protection")
	b.see("Protect topic")
	b.click("Delete topic")
	b.fill("confirmation", "event")
	b.click("Delete topic")
	b.see("The name does not match")
	cl := connect(t, node.Address)
	if topics, err := cl.admin.ListTopics(t.Context()); err != nil || !topics.Has("events") {
		t.Fatalf("the topic is gone without a confirmation: %v", err)
	}
	b.fill("confirmation", "events")
	b.click("Delete topic")
	b.see("No topics yet")
}

func TestRestoreDeletedTopic(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 3, 1)
	cl.produce(orders(3)...)
	if _, err := cl.admin.DeleteTopic(t.Context(), "orders"); err != nil {
		t.Fatal(err)
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topics", "Recently deleted")
	b.see("moldau topic undelete orders --id")
	b.inspect("deleted")
	b.click("Restore")
	b.click("Restore topic")
	b.see("Restored topic orders")
	b.see("In sync")
}

func TestBrowse(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 3, 1)
	records := orders(400)
	records[398].Value = nil
	records[397].Value = []byte{0xff, 0, 1}
	records[396].Value = []byte(strings.Repeat("long ", 2000) + "THE-END")
	cl.produce(records...)
	b := openTab(t, "http://"+node.HTTP)
	first := func(text string) {
		t.Helper()
		b.await(`(text) => !!document.querySelector('.record')?.textContent.includes(text)`, text)
	}
	b.visit("/topic?name=orders", "A-0350", "ff0001", "null", "50 records")
	first("A-0399")
	b.clickOn(".record", "")
	b.see(`"id": 9007199254740993`)
	b.inspect("newest")
	b.click("Load more")
	b.see("A-0300", "100 records")

	b.fill("from", "start")
	first("A-0000")
	b.fill("from", "time", "time", records[123].Timestamp.Format("2006-01-02T15:04:05"))
	b.click("Search")
	first("A-0123")
	b.fill("from", "offset", "offset", fmt.Sprint(records[200].Offset), "partition", fmt.Sprint(records[200].Partition))
	b.click("Search")
	first("A-0200")

	b.fill("from", "end", "partition", "", "search", "the-end")
	b.click("Search")
	b.see("1 record found")
	b.clickOn(".record", "")
	b.click("Show all")
	b.see("THE-END")

	b.fill("search", "", "key", "customer-1")
	b.click("Search")
	b.see("24 records found", "Reading only partition")
	b.inspect("key")
	b.click("Read all partitions")
	b.see("24 records found in 400 read")

	b.fill("key", "", "search", "fresh")
	b.click("Live tail")
	b.see("Live.")
	cl.produce(&kgo.Record{Topic: "orders", Value: []byte("stale")}, &kgo.Record{
		Topic: "orders",
		Value: []byte("fresh 1"),
	})
	first("fresh 1")
	cl.produce(&kgo.Record{Topic: "orders", Value: []byte("fresh 2")})
	first("fresh 2")
	b.awaitCount(".record", 2)
	b.inspect("tail")
	b.click("Live tail")
	b.see("Paused", "fresh 2")
}

func TestUnusualRecords(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	cl.produce(&kgo.Record{Topic: "orders", Key: []byte{}, Timestamp: time.UnixMilli(-1)})
	cl.produce(&kgo.Record{
		Topic: "orders",
		Key:   []byte("\xff\xff\xff\xff\xff\xff\xff\xd6"),
		Value: []byte("\x00\x01readable text in binary data"),
	})
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders", "No timestamp 0 0 empty null")
	b.clickOn(".record", "")
	b.see("int64 · 8 B", "-42", "..readable text")
	b.inspect("binary")

	b.fill("keyFormat", "int64")
	dir := t.TempDir()
	wait := b.page.Browser().Timeout(patience).WaitDownload(dir)
	b.click("Download")
	saved, err := os.ReadFile(filepath.Join(dir, wait().GUID))
	if err != nil || !strings.Contains(string(saved), `"key":-42,"keyFormat":"int64"`) {
		t.Errorf("the download is %s (%v)", saved, err)
	}

	b.click("Produce record")
	b.fill("value", "two\nlines")
	b.click("Produce")
	b.clickOn(".record:first-child:nth-last-child(3)", "")
	b.see("text · 9 B")
}

func TestSchemaRegistry(t *testing.T) {
	skipInSample(t)
	registry := srfake.New()
	t.Cleanup(registry.Close)
	registry.SeedSchema("avro-value", 1, 1, sr.Schema{Schema: `{"type":"record","name":"User","fields":[
		{"name":"name","type":"string"},{"name":"age","type":["null","int"]}]}`})
	registry.SeedSchema("proto-value", 1, 2, sr.Schema{Type: sr.TypeProtobuf,
		Schema: `syntax = "proto3"; message User { string name = 1; } message Pet { int32 legs = 1; }`})
	node := subject.StartNode(t, "moldau.console.schema.registry.url="+registry.URL())
	cl := connect(t, node.Address)
	b := openTab(t, "http://"+node.HTTP)
	for _, c := range []struct{ topic, stored, shown, typed, written string }{
		{"avro", "\x00\x00\x00\x00\x01\x06Ada\x02\x48", `{"name":"Ada","age":36}`,
			`{"name":"Bo","age":null}`, "\x00\x00\x00\x00\x01\x04Bo\x00"},
		{"proto", "\x00\x00\x00\x00\x02\x02\x02\x08\x04", `{"legs":4}`, `{"name":"Bo"}`,
			"\x00\x00\x00\x00\x02\x00\x0a\x02Bo"},
	} {
		cl.createTopic(c.topic, 1, 1)
		cl.produce(&kgo.Record{
			Topic: c.topic,
			Value: []byte("\x00\x00\x00\x00\x63unknown"),
		}, &kgo.Record{Topic: c.topic, Value: []byte(c.stored)})
		b.visit("/topic?name="+c.topic, c.shown)
		b.click("Produce record")
		b.fill("value", c.typed, "valueFormat", "registry")
		b.click("Produce")
		b.see("Wrote offset 2", c.typed)
		b.clickOn(".record:last-child", "")
		b.see("get schema 99")
		b.clickOn(".record", "")
		b.inspect(c.topic)
		reader := connect(t, node.Address, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
			c.topic: {0: kgo.NewOffset().At(2)},
		}))
		if got := reader.PollFetches(t.Context()).Records()[0].Value; string(got) != c.written {
			t.Errorf("%s: wrote %q, want %q", c.topic, got, c.written)
		}
	}
}

// TestOtherSites lets a page of another site try to delete a topic, and opens the console under a
// name that an attacker could have pointed at it.
func TestOtherSites(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "moldau.http.allowed.hosts=console.test")
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<html>another site")
	}))
	t.Cleanup(site.Close)
	b := openTab(t, "http://"+node.HTTP)
	b.page.MustNavigate(site.URL)
	b.see("another site")
	b.page.MustEval(`(url) => Promise.allSettled([{mode: 'no-cors'}, {headers: {'X-Moldau-Console': '1'}}].map((options) =>
		fetch(url, {method: 'POST', body: '{"name":"orders"}', ...options})))`, b.base+"/api/topic/delete")
	b.page.MustNavigate(strings.Replace(b.base, "127.0.0.1", "rebound.test", 1) + "/topics")
	b.see("moldau.http.allowed.hosts")
	b.page.MustNavigate(strings.Replace(b.base, "127.0.0.1", "console.test", 1) + "/topics")
	b.see("orders")
	b.visit("/no-such-page", "404")
}
