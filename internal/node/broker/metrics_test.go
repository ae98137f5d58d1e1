package broker

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/kit/metric/metrictest"
)

func TestGroupMetrics(t *testing.T) {
	t.Parallel()
	g := groupSnapshot{
		classic:  map[group.State]int{group.Stable: 3, group.Empty: 1},
		share:    map[group.State]int{group.Stable: 4},
		consumer: map[group.State]int{group.Reconciling: 2},
		offsets:  12,
		coordinator: rsm.Stats{
			Active:          47,
			Failed:          2,
			Loading:         1,
			Unreadable:      5,
			Rejected:        9,
			Waiting:         2,
			WaitingMax:      10,
			AwaitingLoad:    6,
			AwaitingLoadMax: 12,
		},
		rebalances: rebalanceTotals{
			ByCause:    map[group.Cause]int64{group.CauseJoin: 4},
			Duration:   3 * time.Second,
			Moved:      6,
			TotalPause: 12 * time.Second,
		},
	}
	metrictest.Expect(t, g.write, map[string]string{
		`kafka_coordinator_group_groupmetadatamanager_numgroups`:                           "10",
		`kafka_server_group_coordinator_metrics_consumer_group_count{state="reconciling"}`: "2",
		`kafka_server_group_coordinator_metrics_share_group_count{state="stable"}`:         "4",
		`kafka_coordinator_group_groupmetadatamanager_numgroupsstable`:                     "3",
		`kafka_server_group_coordinator_metrics_num_partitions{state="failed"}`:            "2",
		`kafka_coordinator_group_groupmetadatamanager_numoffsets`:                          "12",
		`kafka_server_group_coordinator_metrics_num_partitions{state="loading"}`:           "1",
		`moldau_group_records_unreadable`:                                                  "5",
		`moldau_group_appends_rejected_total`:                                              "9",
		`moldau_group_requests_queued`:                                                     "2",
		`moldau_group_requests_awaiting_load`:                                              "6",
		`moldau_group_requests_awaiting_load_limit`:                                        "12",
		`moldau_group_rebalances_total{cause="join"}`:                                      "4",
		`moldau_group_rebalances_total{cause="leave"}`:                                     "0",
		`moldau_group_rebalance_seconds_total`:                                             "3",
		`moldau_group_partitions_moved_total`:                                              "6",
		`moldau_group_partitions_stopped_seconds_total`:                                    "12",
	})
}

func TestFetchSessionMetrics(t *testing.T) {
	t.Parallel()
	write := func(w *metric.Writer) { writeFetchSessions(w, 3, 40, 5) }
	metrictest.Expect(t, write, map[string]string{
		`kafka_server_fetchsessioncache_numincrementalfetchsessions`:         "3",
		`kafka_server_fetchsessioncache_numincrementalfetchpartitionscached`: "40",
	})
}

// The page of a whole node follows the text format, and has the components of its roles only.
func TestMetricsPageDependsOnTheRoles(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		for _, id := range c.running() {
			cfg := &c.broker(id).config
			have := metrictest.Parse(t, c.page(id, "/metrics"))
			for series, want := range map[string]bool{
				"kafka_controller_kafkacontroller_activecontrollercount":        cfg.IsController(),
				"kafka_coordinator_group_groupmetadatamanager_numgroups":        cfg.IsBroker(),
				"kafka_log_logmanager_offlinelogdirectorycount":                 cfg.IsBroker(),
				"moldau_transaction_markers_queued":                             cfg.IsBroker(),
				`kafka_server_replicafetchermanager_maxlag{clientId="Replica"}`: cfg.IsBroker(),
				"moldau_clock_skew_seconds":                                     true,
				"moldau_connections":                                            true,
				"moldau_tls_handshakes_total":                                   false,
			} {
				if _, ok := have[series]; ok != want {
					t.Errorf("node %d has %s: %t, want %t", id, series, ok, want)
				}
			}
		}
	})
}
