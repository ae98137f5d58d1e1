package console

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

func startStandby(t *testing.T, source *subject.Node) *subject.Node {
	file := filepath.Join(t.TempDir(), "source.properties")
	must(t, os.WriteFile(file, []byte("bootstrap.servers="+source.Address), 0o600))
	return subject.StartNode(t, "moldau.mirror.prod.config="+file)
}

// mirrorViews returns each way to see the lag of the only topic of the mirror prod.
func mirrorViews(t *testing.T, standby *subject.Node) map[string]func() admin.Lag {
	// printed reads a lag from the output of a command, of which pattern matches the count.
	printed := func(line, pattern string) func() admin.Lag {
		return func() (lag admin.Lag) {
			stdout, _, _ := subject.RunCommand(t, strings.Fields("-b "+standby.Address+" "+line)...)
			match := regexp.MustCompile(fmt.Sprintf(pattern, `(?:unknown|(at least )?([\d,]+))`)).FindStringSubmatch(stdout)
			if match == nil {
				return admin.Lag{Records: -1}
			}
			lag.Records, _ = strconv.ParseInt(strings.ReplaceAll(match[2], ",", ""), 10, 64)
			lag.IsLowerBound = match[1] != "" || match[2] == ""
			return lag
		}
	}
	return map[string]func() admin.Lag{
		"page": func() admin.Lag {
			for _, mirror := range askAPI[[]struct{ Topics []struct{ Lag admin.Lag } }](t, standby, "mirrors", nil) {
				for _, topic := range mirror.Topics {
					return admin.Lag{Records: topic.Lag.Records, IsLowerBound: topic.Lag.IsLowerBound}
				}
			}
			return admin.Lag{Records: -1}
		},
		"list":      printed("mirror list", `prod +\S+ +1 +0 +%s`),
		"total":     printed("mirror status prod", `lag:? +%s`),
		"topic":     printed("mirror status prod", `orders +mirroring +%s`),
		"partition": printed("mirror status prod --partitions", `orders +0 +\d+ +\S+ +%s`),
	}
}

func TestEveryViewHasTheTrueLagOfAMirror(t *testing.T) {
	skipInSample(t)
	source := subject.StartNode(t)
	cl := connect(t, source.Address)
	cl.createTopic("orders", 1, 1)
	cl.produce(orders(5)...)
	standby := startStandby(t, source)
	runCommand(t, standby, "mirror create prod")
	views := mirrorViews(t, standby)
	awaitCopied := func(situation string, end float64) {
		t.Helper()
		subject.AwaitMetric(t, []*subject.Node{standby}, "moldau_mirror_partitions", 1)
		poll.Until(t, situation+": the records are copied", func() bool {
			_, metrics := standby.Page("/metrics")
			return strings.Contains(metrics, fmt.Sprintf("records_end_offset{topic=\"orders\",partition=\"0\"} %v\n", end))
		})
		awaitLag(t, situation, views, admin.Lag{})
		subject.AwaitMetric(t, []*subject.Node{standby}, "moldau_mirror_lag_records", 0)
	}
	awaitCopied("caught up", 5)

	standby.Stop(t)
	cl.produce(orders(300)...)
	cl.produce(orders(100)...) // in another batch, because a mirror copies whole ones
	runCommand(t, source, "topic trim-prefix orders --before 305")
	standby.Restart(t)
	standby.AwaitReady(t)
	awaitCopied("trimmed", 405)
	subject.AwaitMetric(t, []*subject.Node{standby}, "moldau_mirror_skipped_offsets", 300)
	b := openTab(t, "http://"+standby.HTTP)
	b.visit("/mirrors", "300 deleted unread")
	status, _, _ := subject.RunCommand(t, "-b", standby.Address, "mirror", "status", "prod")
	if !strings.Contains(status, "300 records deleted unread") {
		t.Errorf("the status is\n%s", status)
	}

	open := connect(t, source.Address, kgo.TransactionalID("checkout"), kgo.TransactionTimeout(10*time.Minute))
	must(t, open.BeginTransaction())
	open.produce(orders(1)...)
	cl.produce(orders(99)...)
	awaitCopied("behind a transaction", 505) // a mirror also copies what is not committed

	// The first response exceeds the quota for hours, so the mirror does not learn of the later records.
	runCommand(t, source, "quota set --default-client-id consumer_byte_rate=1")
	cl.produce(orders(1000)...)
	cl.produce(orders(1000)...)
	for name, view := range views {
		poll.Until(t, "the "+name+" of a throttled mirror is a lower bound", func() bool { return view().IsLowerBound })
	}

	source.Kill()
	b.see("Cannot reach the source")
	for name, view := range views {
		if lag := view(); !lag.IsLowerBound || lag.Records > 2000 {
			t.Errorf("without the source, the %s shows %+v", name, lag)
		}
	}
}

func TestMirrors(t *testing.T) {
	skipInSample(t)
	source := subject.StartNode(t)
	topic := subject.CreateTopic(t, source.Address, 1 /* partitions */)
	standby := startStandby(t, source)
	run := func(args ...string) {
		t.Helper()
		if _, stderr, code := subject.RunCommand(t, append(args, "-b", standby.Address)...); code != 0 {
			t.Fatal(stderr)
		}
	}
	b := openTab(t, "http://"+standby.HTTP)
	b.visitAll("", "mirrors|No mirrored topics")
	run("mirror", "create", "prod")
	b.see(topic+" prod mirroring", "can fail over to the snapshot of")
	source.Kill()
	b.see("Cannot reach the source")
	b.inspect("mirrors")
	run("mirror", "failover", "prod", "--yes", "--allow-stale")
	b.see(topic+" prod promoted", "has failed over to the snapshot of")
}
