package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/mirroradmin"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

var patiently = poll.Every(20 * time.Millisecond).For(cluster.Timeout)

// standby is a cluster with the mirror m. Its source has the topic t, in which the group g is at offset 1.
type standby struct {
	*cluster.Cluster
	t      *testing.T
	source *cluster.Cluster
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T, o cluster.Options) *cluster.Cluster {
	o.Brokers = 1
	c, err := cluster.New(o)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

func connect(t *testing.T, c *cluster.Cluster, opts ...kgo.Opt) *kgo.Client {
	client, err := c.NewClient(opts...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

func commit(ctx context.Context, client *kgo.Client, offset int64) error {
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, offset, -1)
	return kadm.NewClient(client).CommitAllOffsets(ctx, "g", offsets)
}

func newStandby(t *testing.T, sourceConfigs ...string) *standby {
	topics := []cluster.Topic{{Name: "t", Partitions: 1}}
	source := startCluster(t, cluster.Options{Topics: topics, Configs: sourceConfigs})
	client := connect(t, source)
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	patiently.UntilNoError(t, "the source has the offset", func() error { return commit(t.Context(), client, 1) })
	s := startStandby(t, source)
	s.syncUntil("the offset is copied", func() bool { return s.offset() == 1 })
	return s
}

// startStandby returns a cluster that knows the source of the mirror m, which does not exist yet.
func startStandby(t *testing.T, source *cluster.Cluster, configs ...string) *standby {
	file := filepath.Join(t.TempDir(), "source.properties")
	must(t, os.WriteFile(file, []byte("bootstrap.servers="+source.Addrs()[0]), 0o600))
	return &standby{
		Cluster: startCluster(t, cluster.Options{Configs: append(configs, "moldau.mirror.m.config="+file)}),
		t:       t,
		source:  source,
	}
}

func (s *standby) send(command mirrorctl.Command) error {
	client := connect(s.t, s.Cluster)
	defer client.Close()
	command.Mirror = "m"
	_, err := mirroradmin.Send(s.t.Context(), admin.NewClient(client), command)
	return err
}

// syncUntil repeats the creation of the mirror, which makes the task copy at once.
func (s *standby) syncUntil(goal string, done func() bool) {
	create := mirrorctl.Command{Action: mirrorctl.Create, TopicPatterns: []string{"t"}, GroupPatterns: []string{"g"}}
	patiently.Until(s.t, goal, func() bool { return s.send(create) == nil && done() })
}

// offset returns the offset of the group, or -1.
func (s *standby) offset() int64 {
	client := connect(s.t, s.Cluster)
	defer client.Close()
	offsets, _ := kadm.NewClient(client).FetchOffsets(s.t.Context(), "g")
	if o, ok := offsets.Lookup("t", 0); ok {
		return o.At
	}
	return -1
}

// taskClientID returns the client ID with which the task is connected.
func (s *standby) taskClientID() (id string) {
	client := connect(s.t, s.Cluster)
	patiently.UntilNoError(s.t, "the task is connected", func() error {
		traffic, err := adminop.DescribeTraffic.Call(s.t.Context(), client.SeedBrokers()[0].Request,
			wire.TrafficRequest{WithClients: true})
		must(s.t, err)
		var ids []string
		for _, c := range traffic.Clients {
			if strings.Contains(c.ID, "mirror") {
				ids = append(ids, c.ID)
			}
		}
		if len(ids) != 1 {
			return fmt.Errorf("the clients of the task are %q", ids)
		}
		id = ids[0]
		return nil
	})
	return id
}

// expectNoWrites sends each kind of write of a task, as if it had been delayed.
func (s *standby) expectNoWrites(clientID string) {
	ctx := s.t.Context()
	late := connect(s.t, s.Cluster, kgo.ClientID(clientID), kgo.RequestRetries(0))
	lateAdmin := kadm.NewClient(late)
	var writers sync.WaitGroup
	for name, write := range map[string]func() error{
		"commit": func() error { return commit(ctx, late, 0) },
		"deletion of the offset": func() error {
			results, err := lateAdmin.DeleteOffsets(ctx, "g", kadm.TopicsSet{"t": {0: {}}})
			return errors.Join(err, results.Error())
		},
		"start offset of a queue": func() error {
			topic := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: "t"}
			topic.Partitions = []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 1}}
			req := kmsg.AlterShareGroupOffsetsRequest{GroupID: "q"}
			req.Topics = append(req.Topics, topic)
			_, err := req.RequestWith(ctx, late)
			return err
		},
		"config": func() error {
			retention := []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}
			results, err := lateAdmin.AlterTopicConfigs(ctx, retention, "t")
			if err != nil {
				return err
			}
			return results[0].Err
		},
		"deletion of the topic": func() error {
			_, err := lateAdmin.DeleteTopic(ctx, "t")
			return err
		},
	} {
		writers.Go(func() {
			if write() == nil {
				s.t.Errorf("the late %s was accepted", name)
			}
		})
	}
	writers.Wait()
	patiently.Until(s.t, "the group is loaded", func() bool { return s.t.Failed() || s.offset() >= 0 })
	if got := s.offset(); got != 1 {
		s.t.Errorf("the group is at offset %d", got)
	}
}

func TestLateWritesOfATaskHaveNoEffect(t *testing.T) {
	if testing.Short() {
		t.Skip("runs several brokers")
	}
	for name, event := range map[string]func(*standby){
		"successor": func(s *standby) {
			must(s.t, s.Kill(1))
			must(s.t, s.Restart(1))
			s.syncUntil("the new task runs", func() bool { return true })
		},
		"promotion": func(s *standby) {
			promote := mirrorctl.Command{Mirror: "m"}
			client := admin.NewClient(connect(s.t, s.Cluster))
			_, err := mirroradmin.Promote(s.t.Context(), client, promote, cluster.Timeout, func([]string) {})
			must(s.t, err)
		},
		"failover": func(s *standby) {
			must(s.t, s.send(mirrorctl.Command{Action: mirrorctl.Failover, Inconsistent: true}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStandby(t)
			clientID := s.taskClientID()
			event(s)
			s.expectNoWrites(clientID)
		})
	}
}
