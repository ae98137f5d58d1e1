package replicas

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/fetcher"
	"github.com/moldau/moldau/internal/node/replication/logmanager"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/logdir"
)

var (
	ordersID   = ident.TopicID{1}
	paymentsID = ident.TopicID{2}
	offsetsID  = ident.TopicID{3}
)

// harness is the Manager of broker 1, with an in-memory disk and no network. It is its own Listener.
type harness struct {
	*Manager
	t       *testing.T
	current *metadata.Image
	events  []string // the calls of the Listener since the last delta

	mu     sync.Mutex
	dialed map[ident.BrokerID]bool // the leaders that the fetchers have tried to reach
}

// run calls test in virtual time, after the brokers 1 to 3 have registered.
func run(t *testing.T, test func(*testing.T, *harness)) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		for id := ident.BrokerID(1); id <= 3; id++ {
			h.apply(&staterecord.RegisterBroker{Broker: id, Epoch: ident.BrokerEpoch(id)})
		}
		test(t, h)
	})
}

func newHarness(t *testing.T) *harness {
	h := &harness{t: t, current: metadata.Empty(), dialed: make(map[ident.BrokerID]bool)}
	properties := map[string]string{"node.id": "1", "log.dirs": "/data"}
	cfg, err := config.ResolveBroker(properties)
	h.must(err)
	e := env.Real()
	e.FS = memfs.New()
	logger := slog.New(slog.DiscardHandler)
	table := partition.NewTable()

	logs, err := logmanager.Open(logmanager.Options{
		Env:        e,
		Logger:     logger,
		Config:     &cfg,
		Partitions: table,
		Fail:       func(err error) { t.Error(err) },
	})
	h.must(err)
	t.Cleanup(logs.Close)
	h.must(logs.Load(logdir.Identity{ClusterID: "test", NodeID: 1}))
	logs.Start(logmanager.StartOptions{
		Controller: acceptingController{},
		Image:      h.current,
		LiveConfig: func() *config.Broker { return &cfg },
		Requests:   func() int64 { return 0 },
	})
	t.Cleanup(func() { h.must(logs.Stop(1)) })

	fetchers := fetcher.New(fetcher.Options{
		Env:     e,
		Logger:  logger,
		Self:    1,
		Address: h.recordDial,
		Config:  cfg.Replication,
	})
	t.Cleanup(fetchers.Stop)

	h.Manager = New(Options{
		Logger:     logger,
		Config:     cluster.Config{Static: &cfg, Properties: properties, Logger: logger},
		Partitions: table,
		Logs:       logs,
		Listener:   h,
		ISR:        NewISRUpdater(ISROptions{}),
		Fetchers:   fetchers,
		Clock:      e.Clock,
	})
	return h
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// acceptingController reports success for every change of the log directories.
type acceptingController struct{}

func (acceptingController) AssignDirectory(_ ident.TopicID, _ int32, _ ident.DirectoryID, done func(error)) {
	done(nil)
}

func (acceptingController) ReportOfflineDir(ident.DirectoryID) {}

func (acceptingController) Epoch() ident.BrokerEpoch { return 1 }

func (h *harness) recordDial(leader ident.BrokerID) (string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dialed[leader] = true
	return "", errors.New("no network")
}

// expectFetchingFrom checks which leaders the fetchers keep trying to reach.
func (h *harness) expectFetchingFrom(want ...ident.BrokerID) {
	h.t.Helper()
	h.mu.Lock()
	clear(h.dialed)
	h.mu.Unlock()
	time.Sleep(2 * h.config.Static.Replication.FetchBackoff)
	h.mu.Lock()
	defer h.mu.Unlock()
	if got := slices.Sorted(maps.Keys(h.dialed)); !slices.Equal(got, want) {
		h.t.Errorf("the broker fetches from %v, want %v", got, want)
	}
}

func (h *harness) addEvent(format string, args ...any) {
	h.events = append(h.events, fmt.Sprintf(format, args...))
}

func (h *harness) OnLeader(p *partition.Partition)     { h.addEvent("lead %v", p.Name) }
func (h *harness) OnFollower(p *partition.Partition)   { h.addEvent("follow %v", p.Name) }
func (h *harness) OnRemoved(topic string, index int32) { h.addEvent("remove %s-%d", topic, index) }
func (h *harness) OnTopicsDeleted(*metadata.Image)     { h.addEvent("topics deleted") }
func (h *harness) OnBrokerConfig(*config.Broker)       { h.addEvent("broker config") }

// apply reconciles the delta of one metadata entry, and waits for the work that it starts.
func (h *harness) apply(records ...staterecord.Record) {
	var delta *metadata.Delta
	h.current, delta = h.current.Apply(h.current.Offset()+moldau.Offset(len(records)), 1, records)
	h.events = nil
	h.Reconcile(delta)
	synctest.Wait()
}

func (h *harness) expectEvents(want ...string) {
	h.t.Helper()
	if !slices.Equal(h.events, want) {
		h.t.Errorf("got the events %q, want %q", h.events, want)
	}
}

// newTopic returns the records that create a topic with one partition per list of replicas. All
// replicas are in sync, and the first one leads.
func newTopic(name string, id ident.TopicID, assignment ...[]ident.BrokerID) []staterecord.Record {
	records := []staterecord.Record{&staterecord.Topic{Name: name, ID: id}}
	for index, replicas := range assignment {
		records = append(records, &staterecord.Partition{
			Partition: int32(index),
			TopicID:   id,
			Replicas:  replicas,
			ISR:       replicas,
			Leader:    replicas[0],
		})
	}
	return records
}

func brokers(ids ...ident.BrokerID) []ident.BrokerID { return ids }

// elect returns a change of the leader of orders-0.
func elect(leader ident.BrokerID) *staterecord.PartitionChange {
	change := staterecord.NewPartitionChange()
	change.TopicID = ordersID
	change.Leader = leader
	return change
}

func topicConfig(topic, key, value string) staterecord.Record {
	return &staterecord.Config{ResourceType: staterecord.TopicResource, ResourceName: topic, Name: key, Value: &value}
}

func brokerConfig(broker, key, value string) staterecord.Record {
	return &staterecord.Config{ResourceType: staterecord.BrokerResource, ResourceName: broker, Name: key, Value: &value}
}

func TestNewTopicAddsOnlyHostedReplicas(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(1, 2), brokers(2, 1), brokers(3, 2))...)
		h.expectEvents("lead orders-0", "follow orders-1")
		h.expectFetchingFrom(2)
		if h.partitions.Get(ordersID, 2) != nil {
			t.Error("the broker hosts a partition of which it is no replica")
		}
	})
}

func TestFetchersFollowLeaderChanges(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(1, 2, 3))...)
		p := h.partitions.Get(ordersID, 0)
		for _, step := range []struct {
			leader  ident.BrokerID
			event   string
			sources []ident.BrokerID
		}{
			{leader: 2, event: "follow orders-0", sources: brokers(2)},
			{leader: ident.NoBroker, event: "follow orders-0"},
			{leader: 2, event: "follow orders-0", sources: brokers(2)},
			{leader: 3, event: "follow orders-0", sources: brokers(3)},
			{leader: 1, event: "lead orders-0"},
		} {
			before := p.Epoch()
			h.apply(elect(step.leader))
			h.expectEvents(step.event)
			h.expectFetchingFrom(step.sources...)
			if l := p.Leadership(); l.Leader != step.leader || l.Epoch != before+1 {
				t.Errorf("got %+v, want leader %d in epoch %d", l, step.leader, before+1)
			}
		}
	})
}

// The leader must not count a log that is about to be replaced.
func TestReplicaInLostDirectoryStopsFetching(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(2, 1))...)
		change := elect(staterecord.NoLeaderChange)
		change.Directories = []ident.DirectoryID{{}, metadata.LostDirectory()}
		h.apply(change)
		h.expectFetchingFrom()
		if _, ok := h.repairs.takeAll()[h.partitions.Get(ordersID, 0)]; !ok {
			t.Error("no repair is scheduled")
		}
	})
}

// Clients cannot use the partition until its leader has reported the recovery (KIP-704).
func TestUncleanLeaderSchedulesISRChange(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(2, 1), brokers(1, 2))...)
		change := elect(1)
		change.ISR = brokers(1)
		change.Recovering = 1
		h.apply(change)
		if want := []*partition.Partition{h.partitions.Get(ordersID, 0)}; !slices.Equal(h.isr.mu.queue, want) {
			t.Errorf("%d partitions are scheduled, want only orders-0", len(h.isr.mu.queue))
		}
	})
}

func TestReassignmentRemovesReplica(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(2, 1))...)
		p := h.partitions.Get(ordersID, 0)
		change := elect(staterecord.NoLeaderChange)
		change.Replicas = brokers(2, 3)
		change.ISR = brokers(2, 3)
		h.apply(change)
		h.expectEvents("remove orders-0")
		if !p.IsGone() || h.partitions.Get(ordersID, 0) != nil {
			t.Error("the broker still hosts the replica")
		}
		h.expectFetchingFrom()
	})
}

func TestTopicIsRecreatedInOneDelta(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(2, 1))...)
		h.apply(newTopic("payments", paymentsID, brokers(2, 3))...)
		old := h.partitions.Get(ordersID, 0)

		newID := ident.TopicID{9}
		deletions := []staterecord.Record{
			&staterecord.RemoveTopic{TopicID: ordersID},
			&staterecord.RemoveTopic{TopicID: paymentsID},
		}
		h.apply(append(deletions, newTopic("orders", newID, brokers(3, 1))...)...)
		h.expectEvents("remove orders-0", "follow orders-0", "topics deleted")
		h.expectFetchingFrom(3)
		p := h.partitions.Get(newID, 0)
		if !old.IsGone() || !p.Online() {
			t.Errorf("the old replica is gone: %v; the new one is online: %v", old.IsGone(), p.Online())
		}
		if p.Stats() == old.Stats() {
			t.Error("the new topic continues the counters of the old one")
		}
	})
}

func TestConfigChangesReachPartitions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(newTopic("orders", ordersID, brokers(1))...)
		h.apply(newTopic("payments", paymentsID, brokers(2, 1))...)
		expectRetention := func(ordersMs, paymentsMs int64) {
			t.Helper()
			for id, want := range map[ident.TopicID]int64{ordersID: ordersMs, paymentsID: paymentsMs} {
				p := h.partitions.Get(id, 0)
				if got := p.Settings().Log.RetentionMs; got != want {
					t.Errorf("%v has retention.ms=%d, want %d", p.Name, got, want)
				}
			}
		}
		h.apply(brokerConfig("", "log.retention.ms", "1000"))
		h.expectEvents("broker config")
		expectRetention(1000, 1000)

		h.apply(topicConfig("orders", "retention.ms", "2000"))
		h.expectEvents()
		expectRetention(2000, 1000)

		h.apply(brokerConfig("1", "log.retention.ms", "3000"))
		h.expectEvents("broker config")
		expectRetention(2000, 3000)

		h.apply(brokerConfig("2", "log.retention.ms", "4000"))
		h.expectEvents()
		expectRetention(2000, 3000)
	})
}

// A transaction is only as durable as its outcome and its offsets, wherever its topics are.
func TestInternalTopicsFlushWhileAnyUserTopicDoes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.apply(brokerConfig("", "log.flush.interval.messages", "9223372036854775807"))
		h.apply(newTopic("__consumer_offsets", offsetsID, brokers(1))...)
		h.apply(newTopic("orders", ordersID, brokers(2))...)
		h.apply(newTopic("payments", paymentsID, brokers(3))...)
		for i, step := range []struct {
			record        staterecord.Record
			flushMessages int64
		}{
			{record: topicConfig("orders", "flush.messages", "2"), flushMessages: math.MaxInt64},
			{record: topicConfig("orders", "flush.messages", "1"), flushMessages: 1},
			{record: topicConfig("payments", "flush.messages", "1"), flushMessages: 1},
			{record: topicConfig("orders", "flush.messages", "2"), flushMessages: 1},
			{record: &staterecord.RemoveTopic{TopicID: paymentsID}, flushMessages: math.MaxInt64},
			{record: topicConfig("__consumer_offsets", "flush.messages", "5"), flushMessages: 5},
			{record: topicConfig("orders", "flush.messages", "1"), flushMessages: 5},
		} {
			h.apply(step.record)
			if got := h.partitions.Get(offsetsID, 0).Settings().FlushMessages; got != step.flushMessages {
				t.Errorf("step %d: the internal topic has flush.messages=%d, want %d", i, got, step.flushMessages)
			}
		}
	})
}
