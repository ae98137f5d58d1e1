package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// shopFile has every section. The first subject refers to the second.
const shopFile = `clusterConfigs:
  log.retention.ms: 14d
topics:
  - name: orders
    partitions: 2
    configs: {retention.ms: 30d, min.cleanable.dirty.ratio: 1, compression.type: producer}
  - name: "no"
  - name: 007
queues:
  - {name: emails, partitions: 2, attempts: 8, backoff: 10m, lockDuration: 2h, orderByKey: true}
  - {name: invoices, topic: orders, deadLetterTopic: dlq.bills}
groups:
  - name: billing
    configs: {consumer.session.timeout.ms: 50s}
  - name: emails
    configs: {share.isolation.level: read_uncommitted}
users:
  - {name: shop, password: {env: SHOP_PASSWORD}}
acls:
  - {principal: shop, operations: [read, write], topic: orders, groupPrefix: shop-}
  - {principal: "CN=a,O=b:c", operations: all, topic: "*", host: [10.0.0.1, 10.0.0.2], deny: true}
quotas:
  - {user: shop, clientId: <default>, limits: {producer_byte_rate: 10MiB, request_percentage: 12.5}}
schemas:
  - subject: orders-value
    compatibility: FULL
    references: [{name: Money, subject: money}]
    schema: '{"type": "record", "name": "Order", "fields": [{"name": "total", "type": "Money"}]}'
  - subject: money
    schema: '{"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}'
`

// newApplyShell starts a broker with ACLs and a registry. The shell is a super user.
func newApplyShell(t *testing.T, settings ...string) shell {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	settings = append([]string{
		"moldau.schema.registry.listener=127.0.0.1:0", "moldau.http.login.listener.name=PLAINTEXT",
		"authorizer.class.name=" + config.StandardAuthorizer, "super.users=User:ANONYMOUS",
	}, settings...)
	info := cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(), settings...)).Info()
	return newShell(t, "MOLDAU_BOOTSTRAP="+info.Bootstrap, "MOLDAU_REGISTRY="+info.Registry, "SHOP_PASSWORD=hunter2")
}

// apply applies a file from standard input, and checks the exit code and parts of the output.
func (s shell) apply(file, flags string, code int, want ...string) {
	s.t.Helper()
	r := s.run(file, append([]string{"apply", "-f", "-"}, strings.Fields(flags)...)...)
	output := r.stdout + r.stderr
	isMissing := func(text string) bool { return !strings.Contains(output, text) }
	if r.code != code || slices.ContainsFunc(want, isMissing) || strings.Contains(output, "hunter") {
		s.t.Fatalf("moldau apply %s: exit code %d, want %d, with %q and no password in\n%s",
			flags, r.code, code, want, output)
	}
}

func (s shell) withEnv(variable string) shell {
	s.env = append(slices.Clip(s.env), variable)
	return s
}

// setQuotaOfAsterisk sets a quota that other tools accept, and that ours refuse.
func (s shell) setQuotaOfAsterisk() {
	s.t.Helper()
	client, err := kadm.NewOptClient(kgo.SeedBrokers(command.Environ(s.env).Get("MOLDAU_BOOTSTRAP")))
	if err != nil {
		s.t.Fatal(err)
	}
	defer client.Close()
	_, err = client.AlterClientQuotas(s.t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("*")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "request_percentage", Value: 1}},
	}})
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestApplyIsIdempotentAndExports(t *testing.T) {
	s := newApplyShell(t)
	s.apply(shopFile, "--dry-run", exitOK, "+ topic orders\n    partitions: 2\n    retention.ms: 30d")
	s.apply(shopFile, "--check", exitDrift, "14 to create, 3 to update, 0 to delete")
	s.apply(shopFile, "", exitOK, "applied 17 changes")
	s.apply(shopFile, "", exitOK, "no changes")
	s.expect("queue describe invoices", exitOK, "dlq.bills")

	const pruneAll = "--prune topics,configs,queues,users,acls,quotas --scope *"
	s.apply(shopFile, pruneAll, exitOK, "no changes")
	exported := s.mustRun("", "export")
	s.apply(exported, pruneAll, exitOK, "no changes")
	s.apply(s.mustRun("", "export", "-o", "json"), pruneAll, exitOK, "no changes")
	s.setQuotaOfAsterisk()
	s.expect("export", exitOK, "the quota of client-id=* is omitted")

	rotated := s.withEnv("SHOP_PASSWORD=hunter3")
	rotated.apply(shopFile, "-o json", exitOK, "password: changed", `"status": "done"`)
	rotated.apply(shopFile, "--check", exitOK, "no changes")
	changed := strings.NewReplacer("attempts: 8", "attempts: 9", "emails, partitions: 2", "emails, partitions: 3")
	rotated.apply(changed.Replace(shopFile), "", exitOK, "share.delivery.count.limit: 8 -> 9", "partitions: 2 -> 3")

	t.Run("to another cluster", func(t *testing.T) {
		other := newApplyShell(t)
		_, portable, _ := strings.Cut(exported, "\n")
		other.apply("clusterId: elsewhere\n"+portable, "", exitFailed, "stdin:1: the file is for the cluster elsewhere")
		other.apply(portable, "", exitFailed, "user shop needs a password")
		withPassword := strings.Replace(portable, "- name: shop\n",
			"- {name: shop, password: {env: SHOP_PASSWORD}}\n", 1)
		other.apply(withPassword, "", exitOK)
		if _, copied, _ := strings.Cut(other.mustRun("", "export"), "\n"); copied != portable {
			t.Errorf("the copy has\n%s\nwant\n%s", copied, portable)
		}
	})
}

func TestConcurrentAppliers(t *testing.T) {
	s := newApplyShell(t)
	var appliers sync.WaitGroup
	for range 3 {
		appliers.Go(func() {
			if r := s.run(shopFile, "apply", "-f", "-"); r.code != exitOK {
				t.Errorf("exit code %d: %s%s", r.code, r.stdout, r.stderr)
			}
		})
	}
	appliers.Wait()
	s.apply(shopFile, "--check", exitOK)
}

func TestApplyReportsMistakesBeforeAnyChange(t *testing.T) {
	s := newApplyShell(t)
	s.mustRun("", "topic", "create", "wide", "copied", "-p", "3")
	s.mustRun(`"int"`, "schema", "register", "s", "-")
	s.mustRun("", "group", "seek", "readers", "--topic", "wide", "--to", "start")
	s.apply(`topics:
- name: fine
- {name: wide, partitions: 2}
- {name: copied, replicationFactor: 2}
- {name: new, replicationFactor: 2}
- name: odd
  configs:
    cleanup.policy: compcat
    segment.bytes: 1
- name: __consumer_offsets
queues:
- {name: q, attempts: 2000}
- {name: readers}
- {name: r, deadLetterTopic: without-prefix}
users: [{name: nobody}]
quotas: [{user: a, limits: {producer_rate: 1}}]
schemas: [{subject: s, schema: '"string"'}]
`, "", exitFailed,
		"stdin:3: topic wide has 3 partitions",
		"stdin:4: topic copied has the replication factor 1",
		"stdin:5: cannot create topic new: invalid replication factor",
		"stdin:8: cleanup.policy",
		"stdin:9: segment.bytes",
		"stdin:10: topic __consumer_offsets is internal",
		"stdin:12: ",
		"stdin:13: queue readers",
		"stdin:14: ",
		"stdin:15: user nobody",
		"stdin:16: cannot create quota",
		"stdin:17: cannot update subject s: the registry would reject")
	s.apply("topics: [{name: fine, configs: {retention: 1, size: 2}}, {name: dlq.q}]\nqueues: [{name: q}]",
		"", exitFailed, "retention", "size", "stdin:2: queue q: its dead-letter topic at stdin:1 needs")
	s.apply("acls: [{principal: a, operations: read, topic: Wide}]", "--dry-run", exitOK, "did you mean wide?")
	s.apply("topics: [{name: copied, replicationFactor: 2}]\nusers: [{name: nobody}]", "--check", exitDrift,
		"moldau topic alter copied --replication-factor 2", "user nobody needs a password")
	s.apply("topics: [{name: brief, configs: {retention.ms: 86400}}]", "--dry-run", exitOK, "only 1m26.4s")
	s.apply("users: [{name: a, password:hunter2}]", "", exitFailed, "unknown field")
	s.apply("users: [{name: a, password: *hunter2}]", "", exitFailed, "names no anchor")
	s.expect("topic describe fine", exitFailed, "does not exist")
}

func TestApplyProtectsRecords(t *testing.T) {
	s := newApplyShell(t)
	s.mustRun("", "topic", "create", "used", "unused")
	s.mustRun("a\n", "produce", "used")
	s.apply("topics: [{name: unused, partitions: 2, configs: {retention.ms: 1h}}]", "", exitOK)
	for _, file := range []string{
		"topics: [{name: used, configs: {retention.ms: 6d}}]",
		"topics: [{name: used, configs: {cleanup.policy: compact}}]",
		"queues: [{name: used, configs: {retention.bytes: 1GiB}}]",
		"clusterConfigs: {log.retention.ms: 6d}",
	} {
		s.apply(file, "--yes --allow-data-loss unused", exitFailed, "add --allow-data-loss used\n")
	}
	s.apply("clusterConfigs: {log.retention.ms: 6d}\ntopics: [{name: used, configs: {retention.ms: 8d}}]", "", exitOK,
		"~ topic used\n    retention.ms: 7d (inherited) -> 8d\n~ cluster configs")

	const withoutConfigs = "topics: [{name: used}]\n"
	s.apply(withoutConfigs, "", exitOK, "keeps retention.ms: 8d", "no changes")
	s.apply(withoutConfigs, "--prune configs --scope * --yes", exitFailed, "--allow-data-loss used")
	s.apply(withoutConfigs, "--prune configs --scope * --yes --allow-data-loss u*", exitOK, "applied 1 change")

	s.apply("topics: [{name: used, partitions: 5}]", "", exitFailed, "another partition", "add --yes")
	s.apply("topics: [{name: used, partitions: 5}]", "--yes", exitOK, "applied 1 change")

	s.mustRun("", "topic", "alter", "used", "-c", "leader.replication.throttled.replicas=*")
	s.apply(withoutConfigs, "--prune configs --scope *", exitOK, "no changes")
}

func TestApplyPrunesOnlyWhatIsAsked(t *testing.T) {
	s := newApplyShell(t)
	s.mustRun("", "topic", "create", "orders", "old", "theirs", "_schemas", "app-counts-changelog")
	s.mustRun("", "queue", "create", "jobs")
	s.mustRun("a\n", "produce", "orders")
	const file, prune = "topics:\n- name: orders\n", "--prune topics --scope * --yes"
	s.apply(file, "", exitOK, "no changes")
	s.apply(file, "--prune topics", exitUsage, "--prune needs --scope")
	s.apply("", prune, exitFailed, "the file is empty")
	s.apply("{}\n", prune, exitFailed, "no file has that section")
	s.apply("topics:\n- name: ord", prune, exitFailed, "may be cut off")
	s.apply("topics:\n- name: ordres\n", prune, exitFailed,
		"no topic ordres yet; did you mean orders?", "refusing to delete")
	s.apply(file, prune+" --max-deletions 1", exitFailed, "refusing 2 deletions")
	s.apply(file, "--prune topics --scope o*", exitFailed, "- topic old", "add --yes")
	s.apply(file, "--prune topics --scope o* --yes", exitOK, "applied 1 change")
	s.apply("topics: []\n", prune+" --allow-data-loss *", exitOK, "applied 2 changes")
	for _, kept := range []string{"_schemas", "app-counts-changelog", "jobs", "dlq.jobs", "__consumer_offsets"} {
		s.mustRun("", "topic", "describe", kept)
	}
}

func TestApplyKeepsTheCallersAccess(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	b := startSecuredBroker(t)
	s := b.withEnv("PASSWORD=hunter2").withEnv("MOLDAU_SASL_PASSWORD=hunter2")
	const asUser = " -b WITH_SASL --tls-ca DIR/ca.pem --sasl-username "
	const asCI, asReader = asUser + "ci", asUser + "reader"
	const file = `users:
- {name: ci, password: {env: PASSWORD}}
- {name: reader, password: {env: PASSWORD}}
acls:
- {principal: ci, operations: all, cluster: true, topic: "*"}
- {principal: reader, operations: describe, cluster: true}
`
	s.apply(file, b.expand("-b MUTUAL --command-config DIR/admin/client.properties"), exitOK)
	s.apply(file, b.expand("--check"+asReader), exitOK, "no changes") // compared by a login
	s.withEnv("PASSWORD=hunter3").apply(file, b.expand("--check"+asReader), exitDrift, "password: changed")
	s.apply("topics: [{name: t}]\nacls: [{principal: a, operations: read, topic: t}]", b.expand(asReader), exitFailed,
		"stdin:1: cannot create topic t: not authorized", "stdin:2: cannot create acl")

	s.apply(`acls: [{principal: "*", operations: all, cluster: true, deny: true}]`, b.expand(asCI), exitFailed,
		"your own permission")
	s.apply("users: []\nacls: []\n", b.expand("--prune users,acls --scope * --yes"+asCI), exitOK,
		"- user reader", "user ci is kept", "user alice is kept", "applied 2 changes")
	const ownUser = "users: [{name: ci, password: {env: PASSWORD}}]\ntopics: [{name: t}]"
	s = s.withEnv("PASSWORD=hunter3")
	s.apply(ownUser, b.expand(asCI), exitFailed, "with which you are logged in")
	s.apply(ownUser, b.expand("--yes"+asCI), exitOK, "applied 2 changes")
	s.withEnv("MOLDAU_SASL_PASSWORD=hunter3").apply(ownUser, b.expand(asCI), exitOK, "no changes")
}

func TestApplySchemas(t *testing.T) {
	s := newApplyShell(t)
	file := func(centsType, more string) string {
		return fmt.Sprintf(`schemas:
- subject: order
  references: [{name: Money, subject: money}]
  schema: '{"type": "record", "name": "Order", "fields": [{"name": "total", "type": "Money"}]}'
- subject: money
  schema: '{"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "%s"}]}'
  %s
`, centsType, more)
	}
	numbered := strings.Replace(file("int", ""), "subject: money}", "subject: money, version: 1}", 1)
	s.apply(numbered, "", exitFailed, "money has no version 1", "omit the version")
	s.apply(file("int", ""), "", exitOK, "+ subject money\n+ subject order")
	s.apply(strings.ReplaceAll(file("int", ""), `", "`, `",   "`), "", exitOK, "no changes")
	s.apply(file("long", "compatibility: FULL"), "--dry-run", exitFailed, "stdin:5: cannot update subject money")
	s.apply(file("long", ""), "", exitOK, "~ subject order", "applied 2 changes") // only its reference changes
	s.apply(file("int", ""), "", exitFailed,
		"stdin:5: the schema is version 1 of subject money, whose latest version is 2",
		"with: moldau schema delete money 2\n")
	s.apply(file("string", "compatibility: NONE"), "", exitFailed, "stdin:2: cannot update subject order")
	s.apply(`schemas: [{subject: money, schema: '"string"', compatibility: NONE}]`, "", exitOK, "applied 1 change")
	s.apply(`schemas: [{subject: new, schema: '{"type": "record"}'}]`, "--dry-run", exitFailed, "stdin:1: ")
	s.apply(s.mustRun("", "export"), "", exitOK, "no changes")
	s.expect("export", exitOK, "order refers to the older version 2 of money")
}

func TestApplyFinishesAfterAFailure(t *testing.T) {
	s := newApplyShell(t)
	registry, err := url.Parse(command.Environ(s.env).Get("MOLDAU_REGISTRY"))
	if err != nil {
		t.Fatal(err)
	}
	var isRepaired atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && r.URL.Path == "/subjects/orders-value/versions" && !isRepaired.Load() {
			http.Error(w, "{}", http.StatusServiceUnavailable)
			return
		}
		httputil.NewSingleHostReverseProxy(registry).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	s = s.withEnv("MOLDAU_REGISTRY=" + proxy.URL)
	s.apply(shopFile, "", exitFailed, "done: create subject money\nfailed: create subject orders-value\n",
		"9 done, 1 failed, 7 not started")
	isRepaired.Store(true)
	var plan apply.Plan
	if err := json.Unmarshal([]byte(s.mustRun(shopFile, "apply", "-f", "-", "-o", "json")), &plan); err != nil {
		t.Fatal(err)
	}
	if len(plan.Changes) != 8 || plan.Changes[0].Source != "stdin:25" {
		t.Errorf("the second plan has %d changes, starting with %+v", len(plan.Changes), plan.Changes[0])
	}
	s.apply(shopFile, "--check", exitOK)
}
