package streams_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// TestTopicConfigs starts with a repartition topic that someone has created with a limited retention.
func TestTopicConfigs(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	cluster := moldautest.Start(t, moldautest.Topics(1, "in"))
	admin := kadm.NewClient(cluster.Client(t))
	limited := map[string]*string{"retention.bytes": new("1000000"), "segment.ms": new("7000000")}
	orExit(admin.CreateTopic(t.Context(), 1, 1, limited, "app-counts-repartition"))
	b := streams.NewBuilder()
	byValue := func(_, v string) string { return v }
	streams.GroupBy(streams.Source(b, "in", serde.String, serde.String), byValue).Count(streams.Materialized("counts"))
	topology := orExit(b.Build())
	run := func(configs map[string]map[string]string) error {
		return orExit(streams.New(topology, streams.Config{
			ApplicationID: "app",
			Brokers:       cluster.Addrs(),
			TopicConfigs:  configs,
			Logger:        slog.New(slog.DiscardHandler),
		})).RunToEnd(t.Context())
	}
	expect := func(topic string, configs ...string) {
		t.Helper()
		all := " "
		for _, c := range orExit(admin.DescribeTopicConfigs(t.Context(), topic))[0].Configs {
			all += c.Key + "=" + c.MaybeValue() + " "
		}
		for _, want := range configs {
			if !strings.Contains(all, " "+want+" ") {
				t.Errorf("topic %s lacks %s:%s", topic, want, all)
			}
		}
	}
	for _, size := range []string{"3000000", "4000000"} {
		err := run(map[string]map[string]string{
			"*":                {"max.message.bytes": "2000000"},
			"counts-changelog": {"max.message.bytes": size},
		})
		if err != nil {
			t.Fatal(err)
		}
		expect("app-counts-changelog", "max.message.bytes="+size, "cleanup.policy=compact")
		expect("app-counts-repartition", "max.message.bytes=2000000", "retention.bytes=-1",
			"retention.ms=-1", "segment.ms=7000000")
	}
	err := run(map[string]map[string]string{"*": {"max.mesage.bytes": "1"}})
	if err == nil || !strings.Contains(err.Error(), "max.mesage.bytes") {
		t.Errorf("an unknown config gave the error %v", err)
	}
}
