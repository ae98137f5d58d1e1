package console

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

type place struct{ Partition, Offset int64 }

// readPages follows a query to its end. It returns the listed records, or the lines of a download.
func readPages(t *testing.T, node *subject.Node, path string, query map[string]any) (listed []place, lines string) {
	query = maps.Clone(query)
	for {
		page := askAPI[struct {
			Records     []place
			Lines       string
			Remaining   map[string]any
			KeyProgress any
			Restarted   bool
		}](t, node, path, query)
		if page.Restarted {
			listed = nil
		}
		listed = append(listed, page.Records...)
		lines += page.Lines
		if len(page.Remaining) == 0 {
			return listed, lines
		}
		query["remaining"] = page.Remaining
		query["keyProgress"] = page.KeyProgress
	}
}

// produceMixed writes JSON and Avro in transactions, some of them aborted, and with some timestamps out of order.
func produceMixed(t *testing.T, node *subject.Node, random *rand.Rand, start time.Time) {
	cl := connect(t, node.Address, kgo.TransactionalID("writer"))
	cl.createTopic("orders", 3, 1)
	for round := range 8 {
		must(t, cl.BeginTransaction())
		var records []*kgo.Record
		for i := range 60 {
			r := &kgo.Record{
				Topic:     "orders",
				Key:       fmt.Appendf(nil, `{"id": %d}`, random.IntN(12)),
				Value:     fmt.Appendf(nil, `{"name": "n%d", "age": %d}`, i%7, i),
				Timestamp: start.Add(time.Duration(round*60+i-random.IntN(2)*random.IntN(30)) * 10 * time.Second),
			}
			if i%5 == 0 {
				r.Value = append([]byte("\x00\x00\x00\x00\x01\x04n3"), byte(2*i))
			}
			records = append(records, r)
		}
		cl.produce(records...)
		must(t, cl.EndTransaction(t.Context(), round%3 != 1))
	}
	subject.AwaitMarkers(t, cl.Client, "orders")
}

func TestBrowserSelectsWhatConsumeDoes(t *testing.T) {
	subject.SkipIfExternal(t)
	registry := srfake.New()
	t.Cleanup(registry.Close)
	registry.SeedSchema("orders-value", 1, 1, sr.Schema{Schema: `{"type":"record","name":"User","fields":[
		{"name":"name","type":"string"},{"name":"age","type":"int"}]}`})
	node := subject.StartNode(t, "moldau.console.schema.registry.url="+registry.URL())
	random := rand.New(rand.NewPCG(1, 2))
	start := time.Now().Add(-3 * time.Hour)
	produceMixed(t, node, random, start)
	for range 24 {
		at := fmt.Sprint("@", start.Add(time.Duration(random.IntN(4800))*time.Second).UnixMilli())
		from := []string{"start", at, at, "-70", "-3", "+20", "@-7d"}[random.IntN(7)]
		query := map[string]any{"name": "orders", "from": from}
		args := []string{"-b", node.Address, "--registry", registry.URL(), "consume", "orders", "-o", "json"}
		if from == at && random.IntN(2) == 0 {
			query["backward"] = true
			args = append(args, "--until", from)
		} else {
			args = append(args, "--from", from, "--until", "end")
		}
		for _, f := range [][2]string{{"search", "N3"}, {"filter", ".value.age > 20"}, {"key", `{"id":7}`}} {
			if random.IntN(3) == 0 {
				query[f[0]] = f[1]
				args = append(args, "--"+f[0], f[1])
			}
		}
		if random.IntN(3) == 0 {
			query["uncommitted"] = true
			args = append(args, "--isolation", "read_uncommitted")
		}
		compareWithConsume(t, node, query, args)
	}
}

func compareWithConsume(t *testing.T, node *subject.Node, query map[string]any, args []string) {
	printed, stderr, code := subject.RunCommand(t, args...)
	if code != 0 {
		t.Fatalf("%q: %s", args, stderr)
	}
	want := map[place]int{}
	for line := range strings.Lines(printed) {
		var p place
		must(t, json.Unmarshal([]byte(line), &p))
		want[p]++
	}
	listed, _ := readPages(t, node, "topic/records", query)
	got := map[place]int{}
	for _, p := range listed {
		got[p]++
	}
	if !maps.Equal(got, want) {
		t.Errorf("%v: the browser lists %d records, and consume prints %d: %s", query, len(listed), len(want), stderr)
	}
	_, saved := readPages(t, node, "topic/download", query)
	if !slices.Equal(slices.Sorted(strings.Lines(saved)), slices.Sorted(strings.Lines(printed))) {
		t.Errorf("%v: the download is\n%.400s\nand consume prints\n%.400s", query, saved, printed)
	}
}

func TestTailFollowsARecreatedTopic(t *testing.T) {
	node := subject.StartNode(t)
	type page struct {
		Records []place
		Ends    map[string]int64
		TopicID string
	}
	var last page
	for _, n := range []int{3, 5} {
		runCommand(t, node, "topic delete orders --if-exists")
		cl := connect(t, node.Address)
		cl.createTopic("orders", 1, 1)
		cl.produce(orders(n)...)
		poll.Until(t, "the tail shows all records of the topic", func() bool {
			query := map[string]any{"name": "orders", "from": "end", "after": last.Ends, "topicId": last.TopicID}
			last = askAPI[page](t, node, "topic/records", query)
			return len(last.Records) == n
		})
	}
}

func TestLastRecordsBeforeAGapAreTwoClicksAway(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	records := orders(3000)
	for _, r := range records {
		r.Timestamp = r.Timestamp.Add(-20 * time.Hour)
	}
	cl.produce(records...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders&from=-2", "2 records", "A-2998")
	b.visit("/topic?name=orders&from=@-1h", "No records")
	b.visit("/topic?name=orders&search=paid&columns=.offset|IN(1,2999),.value.order", "An estimate, per 1 h")
	b.clickOn(`.bars a[title^="About 0 records"]`, "")
	b.see("An estimate, per 2 min", "Zoom out")
	b.click("Earlier records")
	b.await(`() => document.querySelector('.record')?.innerText.includes('true\tA-2999')`)
	b.inspect("zoomed")
	b.page.MustEval(`() => { URL.createObjectURL = (blob) => { blob.text().then((t) => window.saved = t); return 'data:,' } }`)
	b.click("Download")
	b.await(`() => window.saved?.trim().split('\n').length === 3000`)
}
