package restproxy

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestWebhookIsStoredAsItIsSent(t *testing.T) {
	c := startCluster(t, 1)
	const body = "{ \"repository\": {\"id\": 9007199254740993},\r\n \"at\": \"2026-01-01T01:00:00+01:00\" }"
	sender := c.with("Content-Type", "text/plain", "X-Github-Event", "push", "X-Gitlab-Token", "secret", "Cookie", "secret")
	post := func(query string) string { return "POST /topics/hooks/records?" + query }
	sender.expect(200, post("key=.value.repository.id&timestamp=.value.at&headers=X-GitHub-Event,Absent"), body, `"offset":0`)
	sender.with("Content-Encoding", "gzip").expect(200, post("headers=x-github-event&key="+url.QueryEscape(`.headers["x-github-event"]`)), "\x1f\x8b\xff")
	sender.expect(200, post("key="+url.QueryEscape(`.value.id // ""`)), "")

	sender.expect(422, post("key=.value.absent"), body, "has no result")
	sender.expect(422, post("timestamp=.value.repository.id"), body, "too large for Unix milliseconds")
	sender.expect(400, post("key=.repository.id"), body, "write .value.repository")
	sender.expect(400, post("key="+url.QueryEscape("[range(1e9)]")), body, "cannot contain")
	for _, name := range []string{"kye", "Key", "key-from", "header", "time_stamp"} {
		sender.expect(400, post(name+"=.value.id"), body, "unknown parameter")
	}
	sender.expect(200, "OPTIONS /topics/hooks/records", "")
	for _, name := range []string{"authorization", "Proxy-Authorization", "Cookie", "X-Gitlab-Token", "X-Api-Key"} {
		sender.expect(400, post("headers=X-GitHub-Event,"+name), body, "credential")
	}
	sender.expect(413, post(""), strings.Repeat("x", 2<<20))
	sender.expect(200, post("bodySHA256=00&id=1&id="), "last", `"offset":3`)

	consumer, err := kgo.NewClient(append(c.kafka.Opts(), kgo.ConsumeTopics("hooks"))...)
	must(t, err)
	defer consumer.Close()
	var records []*kgo.Record
	for len(records) < 3 {
		records = append(records, consumer.PollFetches(t.Context()).Records()...)
	}
	for i, want := range []string{
		fmt.Sprintf(`"9007199254740993" %q [{"X-GitHub-Event" "push"}]`, body),
		`"push" "\x1f\x8b\xff" [{"x-github-event" "push"} {"Content-Encoding" "gzip"}]`,
		`"" "" []`,
	} {
		if r := records[i]; fmt.Sprintf("%q %q %q", r.Key, r.Value, r.Headers) != want || r.Value == nil {
			t.Errorf("got %q %q %q, want %s", r.Key, r.Value, r.Headers, want)
		}
	}
	if records[0].Timestamp.UnixMilli() != 1767225600000 || records[2].Key != nil {
		t.Errorf("the first timestamp is %v, and the third key %#v", records[0].Timestamp, records[2].Key)
	}
}
