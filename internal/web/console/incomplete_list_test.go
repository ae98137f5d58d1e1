package console

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

func TestListsWithoutACoordinatorHaveAWarning(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two brokers")
	}
	settings := []string{
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=2",
		"transaction.state.log.replication.factor=1", "transaction.state.log.num.partitions=2",
		"transaction.state.log.min.isr=1", "broker.session.timeout.ms=60000",
	}
	b := startBroker(t, settings...)
	address := b.info.Bootstrap
	second := cluster.JoinBroker(t, address, settings...)
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	must(t, err)
	defer client.Close()
	often := poll.Every(10 * time.Millisecond)
	often.Until(t, "the internal topics exist", func() bool {
		cl := kadm.NewClient(client)
		return cl.FindGroupCoordinators(t.Context(), "g").Ok() && cl.FindTxnCoordinators(t.Context(), "t").Ok()
	})
	cluster.StopBroker(t, second)
	cluster.AwaitBrokers(t, address, 1)

	for _, path := range []string{"groups", "topic/groups?name=t", "applications", "queues", "transactions"} {
		rows, header := b.expect(200, "GET /api/"+path, "")
		if warning := header.Get("X-Moldau-Warning"); rows != "[]\n" || !strings.Contains(warning, "incomplete") {
			t.Errorf("%s has the rows %q and the warning %q", path, rows, warning)
		}
	}
}

func TestTotalsWithoutSomeGroupsAreUnknown(t *testing.T) {
	complete := activity(10, 5)
	incomplete := activity(10, 5)
	incomplete.LacksGroups = true
	if total := measure(complete, incomplete, 1)[totalOf(consumed)]; !math.IsNaN(total) {
		t.Errorf("when groups disappear, %v records are consumed", total)
	}
	if total := measure(incomplete, complete, 1)[totalOf(consumed)]; !math.IsNaN(total) {
		t.Errorf("when groups return, %v records are consumed", total)
	}
}
