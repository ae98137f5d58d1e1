package mirror_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/node/mirror"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// A promotion or a failover would otherwise overlook the groups of that coordinator.
func TestLeaderlessCoordinatorIsReported(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two brokers")
	}
	settings := []string{"offsets.topic.replication.factor=1", "broker.session.timeout.ms=60000"}
	address := cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(), settings...)).Info().Bootstrap
	second := cluster.JoinBroker(t, address, settings...)
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	must(t, err)
	defer client.Close()
	patiently.Until(t, "the offsets topic exists", func() bool {
		return kadm.NewClient(client).FindGroupCoordinators(t.Context(), "g").Ok()
	})
	patiently.Until(t, "the list is complete", func() bool {
		found, err := mirror.ListGroups(t.Context(), client, "g")
		return err == nil && found == 1
	})
	cluster.StopBroker(t, second)
	cluster.AwaitBrokers(t, address, 1)
	fresh, err := kgo.NewClient(kgo.SeedBrokers(address)) // it does not try the stopped broker
	must(t, err)
	defer fresh.Close()
	found, err := mirror.ListGroups(t.Context(), fresh, "g")
	if err == nil || !strings.Contains(err.Error(), "has no leader") {
		t.Errorf("the list has ended with %v", err)
	}
	if found > 0 {
		t.Error("an expected group is taken for deleted although the list is incomplete")
	}
}
