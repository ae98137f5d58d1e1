// Package monitoring tests the files in deploy/monitoring with a real Prometheus.
package monitoring

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("../../..", name))
	must(t, err)
	return string(text)
}

func TestEveryAlertHasARunbookSection(t *testing.T) {
	rules, runbook := readFile(t, "deploy/monitoring/rules.yml"), readFile(t, "docs/operate/runbook.md")
	alerts := regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(rules, -1)
	for _, alert := range alerts {
		if !strings.Contains(runbook, "\n## "+alert[1]+"\n") ||
			!strings.Contains(rules, "runbook.md#"+strings.ToLower(alert[1])+"\n") {
			t.Errorf("%s has no section in the runbook, or no link to it", alert[1])
		}
	}
	if sections := strings.Count(runbook, "\n## "); sections != len(alerts) {
		t.Errorf("%d sections for %d alerts", sections, len(alerts))
	}
}

func TestRules(t *testing.T) {
	if _, err := exec.LookPath("promtool"); err != nil {
		peers.SkipOrFail(t, err)
	}
	if out, err := exec.Command("promtool", "test", "rules", "testdata/rules_test.yml").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestDashboardAndAlerts(t *testing.T) {
	if _, err := exec.LookPath("prometheus"); err != nil {
		peers.SkipOrFail(t, err)
	}
	bucket := t.TempDir()
	nodes := subject.StartCluster(t, 3, "default.replication.factor=3", "min.insync.replicas=2",
		"moldau.remote.storage.url=file://"+bucket, "remote.log.manager.task.interval.ms=200",
		"log.retention.check.interval.ms=200",
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"share.coordinator.state.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0")
	p := startPrometheus(t, nodes)
	generateLoad(t, nodes)
	consumeQueue(t, nodes)
	tierRecord(t, nodes, p, "archive").AddConsumeTopics("archive")
	p.await(`kafka_consumergroup_lag{consumergroup="behind"} == 7`, true)

	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(readFile(t, "deploy/monitoring/dashboard.json")), &dashboard))
	queries := 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			expr := strings.NewReplacer("$job", "moldau", "$__rate_interval", "1m").Replace(target.Expr)
			p.await("("+expr+") >= 0", true) // the comparison drops NaN
			queries++
		}
	}
	t.Logf("%d queries return data", queries)

	// A misspelled metric would make an alert silent forever. This cluster has no certificates and no
	// mirror, and the tests of the connectors check their metrics.
	for _, name := range regexp.MustCompile(`\b(kafka|moldau|go)_[a-z_]+`).FindAllString(readFile(t,
		"deploy/monitoring/rules.yml"), -1) {
		p.await(name, !regexp.MustCompile(`^moldau_(tls|pg|pipe|hook|delivery|queue_worker|iceberg|mirror)_`).MatchString(name))
	}
	// these depend on the machine
	const firing = `ALERTS{alertstate="firing", alertname!~"MoldauDiskFillingUp|MoldauProduceLatencyHigh"}`
	p.await(firing, false)

	nodes[2].Kill()
	for _, alert := range []string{"MoldauNodeDown", "MoldauBrokerFenced", "MoldauPartitionsUnderReplicated"} {
		p.await(fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q}`, alert), true)
	}
	p.await(`kafka_consumergroup_lag{consumergroup="behind"} == 7`, true)
	nodes[2].Restart(t)
	nodes[2].AwaitReady(t) // the next topic needs three brokers
	p.await(firing, false)

	lost := tierRecord(t, nodes, p, "lost")
	objects, err := filepath.Glob(filepath.Join(bucket, "topics/*/*/segments/*"))
	must(t, err)
	for _, name := range objects {
		must(t, os.RemoveAll(name))
	}
	lost.AddConsumeTopics("lost")
	p.await(`ALERTS{alertstate="firing", alertname="MoldauRemoteObjectUnreadable"}`, true)
}

// tierRecord creates a topic with one record, and waits until only the remote store has it. It
// returns a client that does not consume yet.
func tierRecord(t *testing.T, nodes []*subject.Node, p prometheus, topic string) *kgo.Client {
	client := newClient(t, nodes)
	config := map[string]*string{"remote.storage.enable": new("true"), "local.retention.ms": new("1")}
	_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 3, config, topic)
	must(t, err)
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr())
	p.await(fmt.Sprintf(`kafka_server_brokertopicmetrics_remotelogsizebytes{topic=%q} > 0 and moldau_tier_local_bytes == 0`, topic), true)
	return client
}

func newClient(t *testing.T, nodes []*subject.Node, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(nodes[0].Address),
		kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(50*time.Millisecond))...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

// generateLoad leaves the group "behind" with a lag of 7, and without a commit in a second topic. It then keeps
// writing transactions and reading them in a group until the test ends.
func generateLoad(t *testing.T, nodes []*subject.Node) {
	plain := newClient(t, nodes)
	_, err := kadm.NewClient(plain).CreateTopics(t.Context(), 1, 3,
		map[string]*string{"flush.messages": new("1")}, "still", "busy", "empty")
	must(t, err)
	for range 10 {
		must(t, plain.ProduceSync(t.Context(), &kgo.Record{Topic: "still"}).FirstErr())
	}
	behind := newClient(t, nodes, kgo.ConsumerGroup("behind"), kgo.ConsumeTopics("still", "empty"),
		kgo.DisableAutoCommit())
	for read := 0; read < 3; {
		read += behind.PollRecords(t.Context(), 1).NumRecords()
	}
	must(t, behind.CommitUncommittedOffsets(t.Context()))

	producer := newClient(t, nodes, kgo.TransactionalID("load"))
	consumer := newClient(t, nodes, kgo.ConsumerGroup("reader"), kgo.ConsumeTopics("busy"))
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for t.Context().Err() == nil && producer.BeginTransaction() == nil {
			err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "busy"}).FirstErr()
			if producer.EndTransaction(t.Context(), kgo.TransactionEndTry(err == nil)) == nil {
				consumer.PollFetches(t.Context())
			}
			time.Sleep(100 * time.Millisecond)
		}
	}()
}

// consumeQueue accepts the only record of a queue, and keeps a member in it until the test ends.
func consumeQueue(t *testing.T, nodes []*subject.Node) {
	if _, stderr, code := subject.RunCommand(t, "queue", "create", "jobs", "-b", nodes[0].Address); code != 0 {
		t.Fatal(stderr)
	}
	client := newClient(t, nodes, kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs"}).FirstErr())
	must(t, client.PollFetches(t.Context()).Err())
	client.MarkAcks(kgo.AckAccept)
	must(t, client.FlushAcks(t.Context()))
}

type prometheus struct {
	t       *testing.T
	address string
}

// startPrometheus scrapes the nodes, with the rules for brokers.
func startPrometheus(t *testing.T, nodes []*subject.Node) prometheus {
	var targets []string
	for _, n := range nodes {
		targets = append(targets, n.HTTP)
	}
	return runPrometheus(t, targets, "deploy/monitoring/rules.yml")
}

// runPrometheus scrapes the targets twice a second. The alerts fire without their usual delay.
func runPrometheus(t *testing.T, targets []string, rulesFile string) prometheus {
	dir := t.TempDir()
	config := strings.ReplaceAll(readFile(t, "deploy/monitoring/prometheus.yml"), "15s", "500ms")
	config = regexp.MustCompile(`targets: .*`).ReplaceAllString(config, "targets: ["+strings.Join(targets, ", ")+"]")
	rules := regexp.MustCompile(`for: \w+`).ReplaceAllString(readFile(t, rulesFile), "for: 0s")
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml",
		"--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr = dir, log
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the context kills it
	var address string
	poll.Every(100*time.Millisecond).UntilNoError(t, "Prometheus has started", func() error {
		text, err := os.ReadFile(log.Name())
		must(t, err)
		m := regexp.MustCompile(`address=(127\.0\.0\.1:[1-9]\d*)`).FindSubmatch(text)
		if m == nil {
			return fmt.Errorf("its log has no address:\n%s", text)
		}
		address = string(m[1])
		return nil
	})
	return prometheus{t, address}
}

// await repeats a query until it returns series, or until it returns none.
func (p prometheus) await(query string, wantSeries bool) {
	p.t.Helper()
	poll.Every(100*time.Millisecond).For(2*time.Minute).UntilNoError(p.t, "the result is as expected", func() error {
		var body struct {
			Status, Error string
			Data          struct{ Result []any }
		}
		resp, err := http.PostForm("http://"+p.address+"/api/v1/query", url.Values{"query": {query}})
		if err == nil {
			err = json.NewDecoder(resp.Body).Decode(&body)
			_ = resp.Body.Close()
		}
		if body.Status == "success" && (len(body.Data.Result) > 0) == wantSeries {
			return nil
		}
		if body.Error != "" {
			p.t.Fatalf("%s: %s", query, body.Error)
		}
		return errors.Join(fmt.Errorf("%s: got %v, want series: %t", query, body.Data.Result, wantSeries), err)
	})
}
