package restproxy

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// TestExamplesOfTheGuide sends the requests of the guide's curl commands in their order.
func TestExamplesOfTheGuide(t *testing.T) {
	e, info := startBroker(t, "share.coordinator.state.topic.num.partitions=1", "offsets.topic.num.partitions=1")
	kafka, err := kgo.NewClient(kgo.SeedBrokers(info.Bootstrap))
	must(t, err)
	defer kafka.Close()
	_, err = queue.Create(t.Context(), admin.NewClient(kafka), queue.Spec{Name: "jobs", Partitions: 1})
	must(t, err)
	var guide []byte
	for _, name := range []string{"produce", "schemas", "consume", "queues"} {
		text, err := os.ReadFile("../../../docs/develop/http/" + name + ".md")
		must(t, err)
		guide = append(guide, text...)
	}
	find := func(pattern, text string) string {
		if match := regexp.MustCompile(pattern).FindStringSubmatch(text); match != nil {
			return match[1]
		}
		return ""
	}
	var page, previous string
	for command := range strings.Lines(strings.ReplaceAll(string(guide), "\\\n", "")) {
		if !strings.HasPrefix(command, "curl ") {
			continue
		}
		command = strings.ReplaceAll(command, "$CLUSTER", info.ClusterID)
		command = strings.ReplaceAll(command, "RECEIPT", find(`"receipt":"(.*?)"`, previous))
		body := find(`-d '(.*?)'`, command)
		if strings.Contains(command, "@page.json") {
			body = page
		}
		method := "GET "
		if body != "" || strings.Contains(command, "-X POST") {
			method = "POST "
		}
		path := find(`localhost:8082([^' ]*)`, command)
		previous = e.as(find(`Content-Type: (.*?)'`, command)).expect(200, method+path, body)
		if strings.Contains(command, ">page.json") {
			page = previous
		}
	}
	if !strings.Contains(page, `"key":"k1","value":{"total":270.07}`) || !strings.Contains(previous, `"results"`) {
		t.Errorf("the read has returned %s, and the last request %s", page, previous)
	}
}
