// Package failover tests the consistent failover of a mirror between Moldau processes.
package failover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/long"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

var patiently = poll.Every(100 * time.Millisecond).For(2 * time.Minute)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is a running cluster.
type cluster []*subject.Node

// startCluster starts n nodes, which can run the named mirrors of source.
func startCluster(t *testing.T, n int, source cluster, mirrors ...string) cluster {
	t.Helper()
	file := filepath.Join(t.TempDir(), "source.properties")
	check(t, os.WriteFile(file, []byte("bootstrap.servers="+source.bootstrap()+"\n"), 0o600))
	var configs []string
	if source == nil { // a standby must take the replication factors from its source
		configs = append(configs, fmt.Sprint("default.replication.factor=", n))
	}
	for _, name := range mirrors {
		configs = append(configs, "moldau.mirror."+name+".config="+file)
	}
	return startNodes(t, n, configs...)
}

func startNodes(t *testing.T, n int, configs ...string) cluster {
	t.Helper()
	configs = append(configs,
		"offsets.topic.num.partitions=3",
		"transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0",
	)
	return subject.StartCluster(t, n, configs...)
}

func (c cluster) addresses() (all []string) {
	for _, node := range c {
		all = append(all, node.Address)
	}
	return all
}

func (c cluster) bootstrap() string { return strings.Join(c.addresses(), ",") }

func (c cluster) kill() {
	for _, node := range c {
		node.Kill()
	}
}

func (c cluster) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	defaults := []kgo.Opt{
		kgo.SeedBrokers(c.addresses()...),
		kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.AlwaysRetryEOF(),
	}
	client, err := kgo.NewClient(append(defaults, opts...)...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// try runs a command, and returns its output and whether it has succeeded.
func (c cluster) try(t *testing.T, args ...string) (output string, ok bool) {
	t.Helper()
	stdout, stderr, code := subject.RunCommand(t, append([]string{"-b", c.bootstrap()}, args...)...)
	if code != 0 {
		return stdout + stderr, false
	}
	return stdout, true
}

func (c cluster) run(t *testing.T, args ...string) string {
	t.Helper()
	output, ok := c.try(t, args...)
	if !ok {
		t.Fatalf("moldau %s: %s", strings.Join(args, " "), output)
	}
	return output
}

// snapshotStatus is a part of the output of moldau mirror status and failover.
type snapshotStatus struct {
	TakenAt    time.Time
	FailedOver bool
	Joining    []string
}

// awaitSnapshot waits until a mirror has a snapshot for which done is true.
func (c cluster) awaitSnapshot(t *testing.T, mirror string, done func(snapshotStatus) bool) {
	t.Helper()
	patiently.UntilNoError(t, "a snapshot of "+mirror, func() error {
		output, _ := c.try(t, "mirror", "status", mirror, "-o", "json")
		var status struct{ Snapshot snapshotStatus }
		if json.NewDecoder(strings.NewReader(output)).Decode(&status) != nil || !done(status.Snapshot) {
			return fmt.Errorf("the status is %s", output)
		}
		return nil
	})
}

func exists(s snapshotStatus) bool { return !s.TakenAt.IsZero() && s.Joining == nil }

func (c cluster) createMirror(t *testing.T, name, topics string) {
	t.Helper()
	c.run(t, "mirror", "create", name, "--topics", topics, "--groups", ".*")
	c.awaitSnapshot(t, name, exists)
}

// endOffsets returns the high watermarks of a topic, and their sum.
func (c cluster) endOffsets(t *testing.T, topic string) (ends map[int32]int64, sum int64) {
	t.Helper()
	client := c.client(t)
	defer client.Close()
	patiently.UntilNoError(t, "the end offsets of "+topic, func() error {
		listed, err := kadm.NewClient(client).ListEndOffsets(t.Context(), topic)
		if err != nil {
			return err
		}
		ends, sum = map[int32]int64{}, 0
		listed.Each(func(o kadm.ListedOffset) {
			ends[o.Partition] = o.Offset
			sum += o.Offset
		})
		return listed.Error()
	})
	return ends, sum
}

// awaitGrowth waits until a topic has more records than now.
func (c cluster) awaitGrowth(t *testing.T, topic string) {
	t.Helper()
	_, before := c.endOffsets(t, topic)
	patiently.Until(t, topic+" grows", func() bool {
		_, sum := c.endOffsets(t, topic)
		return sum > before+10
	})
}

// readCommitted returns the committed records of a topic that has no open transaction.
func (c cluster) readCommitted(t *testing.T, topic string) (records []*kgo.Record) {
	t.Helper()
	ends, remaining := c.endOffsets(t, topic)
	client := c.client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for remaining > 0 {
		fetches := client.PollFetches(ctx)
		check(t, ctx.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset == ends[r.Partition]-1 {
				remaining -= ends[r.Partition]
			}
			if r.Offset < ends[r.Partition] && !r.Attrs.IsControl() {
				records = append(records, r)
			}
		})
	}
	return records
}

// skipUnlessFull skips a test that waits for several snapshots.
func skipUnlessFull(t *testing.T) {
	t.Helper()
	if !long.IsOn() {
		t.Skip("run make test-long")
	}
}

// freezeSnapshot prevents further snapshots, with a topic of the source whose name is taken in the standby.
func freezeSnapshot(t *testing.T, source, standby cluster) {
	t.Helper()
	standby.run(t, "topic", "create", "taken")
	source.run(t, "topic", "create", "taken")
}

// awaitNewSnapshot waits until the mirror prod has a snapshot with everything that its source has now.
func (c cluster) awaitNewSnapshot(t *testing.T) {
	t.Helper()
	now := time.Now()
	c.awaitSnapshot(t, "prod", func(s snapshotStatus) bool { return s.TakenAt.After(now) && s.Joining == nil })
}

// awaitOutput repeats a command until its output matches the regular expression.
func (c cluster) awaitOutput(t *testing.T, command, want string) {
	t.Helper()
	patiently.UntilNoError(t, "moldau "+command+" prints "+want, func() error {
		if output, _ := c.try(t, strings.Fields(command)...); !regexp.MustCompile(want).MatchString(output) {
			return fmt.Errorf("it prints %s", output)
		}
		return nil
	})
}

// failOver fails the mirror prod over, and requires that to be consistent.
func (c cluster) failOver(t *testing.T) {
	t.Helper()
	c.awaitOutput(t, "mirror failover prod --yes --allow-stale", "Each transaction is complete or invisible")
}

// write appends n records of a kilobyte to partition 0.
func (c cluster) write(t *testing.T, topic string, n int) {
	t.Helper()
	client := c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(64<<10),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: make([]byte, 1<<10)}
	}
	check(t, client.ProduceSync(t.Context(), records...).FirstErr())
}

// awaitEnd waits until the end offsets of a topic add up to want.
func (c cluster) awaitEnd(t *testing.T, topic string, want int64) {
	t.Helper()
	patiently.UntilNoError(t, fmt.Sprint(topic, " ends at ", want), func() error {
		if _, sum := c.endOffsets(t, topic); sum != want {
			return fmt.Errorf("it ends at %d", sum)
		}
		return nil
	})
}

// commit sets the offset of a group in partition 0.
func (c cluster) commit(t *testing.T, group, topic string, offset int64) {
	t.Helper()
	client := c.client(t)
	defer client.Close()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1 /* leaderEpoch */)
	patiently.UntilNoError(t, "the commit of "+group, func() error {
		return kadm.NewClient(client).CommitAllOffsets(t.Context(), group, offsets)
	})
}

// noOffset is what awaitOffset takes for a group that has none.
const noOffset = -1

// awaitOffset waits until a group has an offset in partition 0.
func (c cluster) awaitOffset(t *testing.T, group, topic string, want int64) {
	t.Helper()
	client := c.client(t)
	defer client.Close()
	patiently.UntilNoError(t, fmt.Sprint(group, " has the offset ", want), func() error {
		offsets, err := kadm.NewClient(client).FetchOffsets(t.Context(), group)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		got, ok := offsets.Lookup(topic, 0)
		if !ok {
			got.At = noOffset
		}
		if got.At != want {
			return fmt.Errorf("it has %d", got.At)
		}
		return nil
	})
}

// restart starts a cluster of one node again, on the given log directory.
func (c cluster) restart(t *testing.T, dir string, configs ...string) {
	t.Helper()
	c.kill()
	c[0].Dir = dir
	c[0].Restart(t, configs...)
	c[0].AwaitReady(t)
}
