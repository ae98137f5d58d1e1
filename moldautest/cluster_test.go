package moldautest_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/moldau/moldau/internal/kit/disconnect"
	"github.com/moldau/moldau/moldautest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// journal writes values to one partition and checks that they are all still there.
type journal struct {
	cluster *moldautest.Cluster
	written []string
}

func (j *journal) addAndCheck(t *testing.T, value string) {
	t.Helper()
	j.cluster.Produce(t, &kgo.Record{Topic: "journal", Value: []byte(value)})
	j.written = append(j.written, value)
	var got []string
	for _, r := range j.cluster.Consume(t, "journal", len(j.written)) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, j.written) {
		t.Fatalf("read %q, want %q", got, j.written)
	}
}

func TestSingleBrokerKeepsItsData(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t)
	j := journal{cluster: c}
	j.addAndCheck(t, "first")
	c.Kill(t, 1)
	if conn, err := net.Dial("tcp", c.Bootstrap()); err == nil {
		conn.Close()
		t.Error("a killed broker accepts connections")
	}
	c.Restart(t, 1)
	j.addAndCheck(t, "after a kill")
	c.Stop(t, 1)
	c.Restart(t, 1)
	j.addAndCheck(t, "after a stop")
}

func TestTieredStorage(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t, moldautest.TieredStorage())
	c.CreateTopic(t, "journal", 1, "remote.storage.enable=true", "local.retention.ms=1")
	j := journal{cluster: c}
	j.addAndCheck(t, "first")
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for localStart := int64(0); localStart < 1; <-time.After(20 * time.Millisecond) {
		offsets, err := kadm.NewClient(client).ListLocalLogStartOffsets(ctx, "journal")
		if err != nil {
			t.Fatal("the record was not deleted locally: ", err)
		}
		localStart = offsets["journal"][0].Offset
	}
	c.Restart(t, 1)
	j.addAndCheck(t, "after a kill")
}

func TestClusterSurvivesFailures(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t, moldautest.Brokers(3))
	c.CreateTopic(t, "journal", 1, "retention.ms=-1")
	j := journal{cluster: c}
	j.addAndCheck(t, "first")
	for _, fail := range []func(testing.TB, int){c.Kill, c.Stop} {
		leader := c.Leader(t, "journal", 0)
		fail(t, leader)
		if next := c.Leader(t, "journal", 0); next == leader {
			t.Fatalf("broker %d is down and still leads", leader)
		}
		j.addAndCheck(t, "with one broker down")
		c.Restart(t, leader)
		c.AwaitInSync(t)
	}
	c.Restart(t, 1, 2, 3)
	j.addAndCheck(t, "after all were killed")
}

// A broker that is killed before its first response on a connection must not fail a request.
func TestClientRetriesEOFOnNewConnection(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t, moldautest.Topics(1, "journal"))
	var dialer disconnect.Dialer
	if _, err := kadm.NewClient(c.Client(t, kgo.Dialer(dialer.Dial))).ListTopics(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestInvalidOptions(t *testing.T) {
	t.Parallel()
	for want, opt := range map[string]moldautest.Option{
		"at least 1":     moldautest.Brokers(0),
		"no.such.key":    moldautest.Config("no.such.key=1"),
		"num.partitions": moldautest.Config("num.partitions=many"),
		"INVALID_TOPIC":  moldautest.Topics(1, "a b"),
		"ALREADY_EXISTS": moldautest.Topics(1, "a", "a"),
	} {
		c, err := moldautest.New(opt)
		if err == nil {
			c.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}
