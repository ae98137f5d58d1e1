package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/secured"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	partitions = 3
	// expiringTopic has a retention of one second.
	expiringTopic = "expiring"
	// timeout limits every wait. It is generous because the machine may be busy.
	timeout = time.Minute

	levelFeature  = "moldau.version"
	journalLevel  = 8
	adminPassword = secured.Admin + "-secret"
)

// lowSpaceWarning matches the line of /healthz that depends on the machine's disk.
var lowSpaceWarning = regexp.MustCompile(`warning: log directory .* is low on space.*\n`)

// next stands for the binary under test in subject.Broker.Binary.
const next = ""

// TestRollingUpgrade replaces three secured nodes of the previous release one by one, while clients write
// in bulk and in transactions, and a group copies their records. In each mix of builds, every node leads and
// follows partitions, transactions commit, retention deletes records, and a standby takes snapshots. The standby
// and one node also go back and forward again, before the upgrade is finalized. If that raises the level, the
// previous release must refuse to start. Finally, the standby must fail over with everything.
//
// MOLDAU_TEST_PREVIOUS_RELEASE names the commit of an earlier release, and MOLDAU_TEST_PREVIOUS_BINARY a build.
func TestRollingUpgrade(t *testing.T) {
	if testing.Short() {
		t.Skip("builds another binary and restarts several brokers")
	}
	subject.SkipIfExternal(t)
	previous := os.Getenv("MOLDAU_TEST_PREVIOUS_BINARY")
	if previous == "" {
		previous = subject.BuildPreviousRelease(t)
	}
	c := startRollingCluster(t, previous)
	// Finalizing must raise Kafka's features too.
	run(t, c.target, "cluster upgrade-feature streams.version=0 --allow-downgrade --yes")
	load := startWorkload(t, c.options)
	c.expectProgress(load)
	before := featureLevels(t, c.target)

	// The standby first has the later release of the two clusters, and then the earlier.
	for _, binary := range []string{next, previous} {
		c.replace(c.standby, binary)
		c.awaitSnapshot()
	}

	// The active controller goes second, so the previous build first leads a quorum with a new node,
	// and is then the minority. The first node is killed, so the next build finds its journal in use.
	active := c.activeController()
	first := c.nodes[(active+1)%3]
	first.Kill()
	c.restart(first, next)
	c.expectProgress(load)
	for _, i := range []int{active, (active + 2) % 3} {
		c.replace(c.nodes[i], next)
		c.expectProgress(load)
	}
	if after := featureLevels(t, c.target); !maps.Equal(after, before) {
		t.Errorf("the upgrade alone has changed the levels from %v to %v", before, after)
	}
	c.replace(c.standby, next)

	// The node that goes back has written metadata with the next build.
	n := c.nodes[c.activeController()]
	n.Kill()
	expectRefusal(t, previous, n, "use the version that wrote it") // it might ignore the journal
	c.restart(n, next)
	c.expectProgress(load)
	for _, binary := range []string{previous, next} {
		c.replace(n, binary)
		c.expectProgress(load)
	}

	c.finalize(before)
	c.expectProgress(load)
	if featureLevels(t, c.target)[levelFeature] > before[levelFeature] {
		n.Stop(t)
		expectRefusal(t, previous, n, "release that supports level")
		n.Restart(t)
		n.AwaitReady(t)
		c.expectProgress(load)
	}
	load.finish(c)
	for _, n := range c.nodes {
		c.await("a node without warnings", func(context.Context) error {
			code, body := n.Page("/healthz")
			if code != http.StatusOK || lowSpaceWarning.ReplaceAllString(body, "") != "healthy\n" {
				return errors.New(body)
			}
			return nil
		})
	}
	c.expectFailover()
	c.expectEqualReplicas(bulkTopic)
}

// finalize finalizes the upgrade of both clusters, which began with the given levels.
func (c *rollingCluster) finalize(before map[string]int16) {
	isRaised := slices.ContainsFunc(apiVersions(c.t, c.target).SupportedFeatures,
		func(f kmsg.ApiVersionsResponseSupportedFeature) bool {
			return f.Name == levelFeature && f.MaxVersion > before[levelFeature]
		})
	for _, to := range []target{c.target, {address: c.standby.Address}} {
		expectUpgradeNote(c.t, to, isRaised)
		run(c.t, to, "cluster finalize-upgrade --yes")
		expectFinalized(c.t, to)
		expectUpgradeNote(c.t, to, false)
	}
}

// rollingCluster is a secured cluster of three processes, and its standby.
// The node at index i has the ID i+1.
type rollingCluster struct {
	t       *testing.T
	nodes   []*subject.Node
	standby *subject.Node
	target  target    // as a super user
	options []kgo.Opt // of the workload, which depends on ACLs
	client  *kgo.Client
	admin   *kadm.Client
}

func startRollingCluster(t *testing.T, binary string) *rollingCluster {
	c := &rollingCluster{t: t}
	certificates, err := secured.NewCertificates(t.TempDir(), 365*24*time.Hour, "127.0.0.1")
	c.check(err)
	trust, err := secured.ClientTLS(certificates.CAFile())
	c.check(err)
	c.nodes = subject.StartSecuredClusterOf(t, binary, 3, certificates,
		"default.replication.factor=3", "min.insync.replicas=2", "log.retention.check.interval.ms=500",
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0")
	var addresses []string
	for _, n := range c.nodes {
		addresses = append(addresses, n.Address)
	}
	common := []kgo.Opt{
		kgo.SeedBrokers(addresses...),
		kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.UnknownTopicRetries(-1),
		kgo.AlwaysRetryEOF(), // a broker may stop before its first response on a connection
	}
	c.options = slices.Concat(common, secured.Login(trust, secured.Client))
	password := filepath.Join(t.TempDir(), "password")
	c.check(os.WriteFile(password, []byte(adminPassword), 0o600))
	c.target = target{
		address: addresses[0],
		flags: []string{
			"--tls-ca", certificates.CAFile(), "--sasl-username", secured.Admin, "--sasl-password-file", password,
		},
		login: secured.Login(trust, secured.Admin),
	}
	c.client, err = kgo.NewClient(slices.Concat(common, c.target.login)...)
	c.check(err)
	t.Cleanup(c.client.Close)
	c.admin = kadm.NewClient(c.client)
	c.check(secured.AuthorizeClient(t.Context(), c.admin))
	for _, topic := range []string{inputTopic, outputTopic, bulkTopic} {
		_, err = c.admin.CreateTopic(t.Context(), partitions, 3, nil, topic)
		c.check(err)
	}
	retention := map[string]*string{"retention.ms": kadm.StringPtr("1000")}
	_, err = c.admin.CreateTopic(t.Context(), partitions, 3, retention, expiringTopic)
	c.check(err)
	c.startStandby(binary, addresses, certificates)
	return c
}

// replace restarts a node with another binary.
func (c *rollingCluster) replace(n *subject.Node, binary string) {
	n.Stop(c.t)
	c.restart(n, binary)
}

func (c *rollingCluster) restart(n *subject.Node, binary string) {
	c.t.Logf("restarting the node at %s with %s", n.Address, cmp.Or(binary, "the build under test"))
	n.Binary = binary
	n.Restart(c.t)
	n.AwaitReady(c.t)
}

func (c *rollingCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// await calls try until it returns nil.
func (c *rollingCluster) await(what string, try func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	err := poll.Every(50 * time.Millisecond).For(timeout).Retry(func() error { return try(ctx) })
	if err != nil {
		c.t.Fatalf("timed out waiting for %s: %v", what, err)
	}
}

// activeController returns the index of its node.
func (c *rollingCluster) activeController() (index int) {
	c.await("an active controller", func(context.Context) error {
		index = slices.IndexFunc(c.nodes, func(n *subject.Node) bool {
			_, metrics := n.Page("/metrics")
			return strings.Contains(metrics, "activecontrollercount 1\n")
		})
		if index < 0 {
			return errors.New("no node is active")
		}
		return nil
	})
	return index
}

// expectProgress gives every node its partitions back, and checks that the cluster works.
func (c *rollingCluster) expectProgress(load *workload) {
	c.t.Helper()
	c.await("full ISRs and the preferred leaders", c.electPreferred)
	goal, bulkGoal := load.copies.Load()+10, load.bulkRounds.Load()+3
	c.await("ten transactions of the group", func(context.Context) error {
		if n := load.copies.Load(); n < goal {
			return fmt.Errorf("%d are missing", goal-n)
		}
		return nil
	})
	c.await("three rounds of bulk", func(context.Context) error {
		if n := load.bulkRounds.Load(); n < bulkGoal {
			return fmt.Errorf("%d are missing", bulkGoal-n)
		}
		return nil
	})
	c.expectJournals()
	for p := range int32(partitions) {
		c.await("a record that expires", func(ctx context.Context) error {
			return c.client.ProduceSync(ctx, &kgo.Record{Topic: expiringTopic, Partition: p}).FirstErr()
		})
	}
	c.await("retention", func(ctx context.Context) error {
		starts, err := c.admin.ListStartOffsets(ctx, expiringTopic)
		if err := errors.Join(err, starts.Error()); err != nil {
			return err
		}
		return c.expectEnds(ctx, expiringTopic, starts.Offsets())
	})
	c.awaitSnapshot()
}

// expectJournals checks that every node syncs its appends, unless the cluster's level is from before that.
func (c *rollingCluster) expectJournals() {
	c.t.Helper()
	if featureLevels(c.t, c.target)[levelFeature] < journalLevel {
		return
	}
	for _, n := range c.nodes {
		c.await("appends in the journal of "+n.Address, func(context.Context) error {
			if n.Metrics()["moldau_log_directory_journal_bytes"] == 0 {
				return errors.New("it is empty")
			}
			return nil
		})
	}
}

func (c *rollingCluster) electPreferred(ctx context.Context) error {
	if _, err := c.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil); err != nil {
		return err
	}
	topics, err := c.admin.ListTopicsWithInternal(ctx)
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if len(p.ISR) < 3 || p.Leader != p.Replicas[0] {
			err = fmt.Errorf("%s-%d has the leader %d and the ISR %v", p.Topic, p.Partition, p.Leader, p.ISR)
		}
	})
	return err
}

// expectEnds returns an error unless the offsets are the high watermarks of the topic.
func (c *rollingCluster) expectEnds(ctx context.Context, topic string, offsets kadm.Offsets) error {
	ends, err := c.admin.ListEndOffsets(ctx, topic)
	if err := errors.Join(err, ends.Error()); err != nil {
		return err
	}
	for p := range int32(partitions) {
		end, _ := ends.Lookup(topic, p)
		if got, ok := offsets.Lookup(topic, p); !ok || got.At != end.Offset {
			return fmt.Errorf("%s-%d is at offset %d of %d", topic, p, got.At, end.Offset)
		}
	}
	return nil
}
