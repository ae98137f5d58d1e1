package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// appleShop is a stopped application named shop, which has counted five apples in its store counts. The
// user also has the topic shop-logs, and the group shop-test.
type appleShop struct{ shell }

func newAppleShop(s shell) appleShop {
	s.mustRun("", "topic", "create", "lines", "totals", "shop-logs", "-p", "1")
	s.mustRun(strings.Repeat("apple\n", 5), "produce", "lines")
	s.mustRun("", "group", "seek", "shop-test", "--topic", "lines", "--to", "start")
	shop := appleShop{s}
	if err := shop.count("counts"); err != nil {
		s.t.Fatal(err)
	}
	return shop
}

// count runs the application with a store of that name, until it has read all input.
func (s appleShop) count(store string) error {
	b := streams.NewBuilder()
	words := streams.GroupBy(streams.Source(b, "lines", serde.String, serde.String),
		func(_, word string) string { return word })
	words.Count(streams.Materialized(store)).ToStream().WithValueSerde(serde.JSON[int64]()).To("totals")
	return runToEnd(s.t, b, "shop", s.bootstrap())
}

func (s appleShop) bootstrap() string { return strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=") }

func (s appleShop) expectError(text string) {
	s.t.Helper()
	if err := s.count("counts"); !strings.Contains(fmt.Sprint(err), text) {
		s.t.Fatalf("the application ended with %v, want %q", err, text)
	}
}

// expectNextTotal adds an apple, and checks the count.
func (s appleShop) expectNextTotal(total int) {
	s.t.Helper()
	s.mustRun("apple\n", "produce", "lines")
	if err := s.count("counts"); err != nil {
		s.t.Fatal(err)
	}
	s.expectOutput("consume totals --until end", exitOK, fmt.Sprintf(`(^|\n)%d\n$`, total))
}

func TestPatternsLeaveOutAnApplication(t *testing.T) {
	s := newAppleShop(newApplyShell(t))
	const leftOut = `left out 2 internal topics of streams application shop\n$`
	s.matchSteps([]step{
		{"topic list -r shop-.*", exitOK, `SIZE\nshop-logs .*\n\nNot shown: 2 internal topics\.`},
		{"topic describe shop-counts-changelog", exitOK, `owner +streams application shop \(internal\)`},
		{"topic describe -r shop-.*", exitOK, `(?s)^topic +shop-logs\n[^,]*` + leftOut},
		{"consume -r shop-.* --until end", exitOK, `^` + leftOut},
		{"topic alter --regex shop-.* -p 4 -y", exitOK, `^shop-logs altered\n` + leftOut},
		{"topic alter --regex shop-.* -c retention.ms=1 -y", exitOK, `^shop-logs altered\n` + leftOut},
		{"topic trim-prefix -r shop-.* --before end -y", exitOK, `START\n(shop-logs .*\n)+` + leftOut},
		{"topic alter --regex shop-.* -c moldau.protected=true -y", exitOK, `^(shop-.* altered\n){3}$`},
		{"topic alter --regex shop-.* --delete-config moldau.protected -y", exitOK, `^(shop-.* altered\n){3}$`},
		{"topic alter --regex shop-.* -r 1", exitFailed, `^shop-counts-changelog\n`},
		{"topic delete -r shop-.* --permanent -y", exitOK, `^shop-logs deleted\n(erased.*\n)?` + leftOut},
		{"topic delete -r shop-.* -y", exitFailed, `left out 2 .*\n.*no other topic matches.*\n.*name it`},
		{"group delete -r shop.* -y", exitOK, `^shop-test deleted\nleft out shop, which belongs to streams application`},
	})
	s.expectNextTotal(6)
}

// Its repartition topic is empty, and starts after a transaction marker.
func TestLagOfAnIdleApplicationIsKnownAtOnce(t *testing.T) {
	s := newAppleShop(newApplyShell(t))
	s.mustRun("", "topic", "trim-prefix", "shop-counts-repartition", "--before", "end", "--allow-breaking", "shop")
	for _, command := range [][]string{{"group", "list"}, {"streams", "lag", "shop"}} {
		if r := s.run("", command...); r.code != exitOK || r.stderr != "" {
			t.Errorf("moldau %v: %+v", command, r)
		}
	}
}

func TestDeletingAnInternalTopicNeedsConsent(t *testing.T) {
	s := newAppleShop(newApplyShell(t))
	const both = "shop-counts-changelog shop-counts-repartition"
	const refusal = `application shop cannot continue without .*\n.*streams reset shop.*--allow-breaking shop`
	s.matchSteps([]step{
		{"topic delete --yes " + both, exitFailed, refusal},
		{"topic delete --dry-run " + both, exitFailed, refusal},
		{"topic delete --permanent --allow-breaking other " + both, exitFailed, refusal},
		{"topic trim-prefix shop-counts-repartition --before end --yes", exitFailed, refusal},
		{"topic alter shop-counts-changelog -c cleanup.policy=delete --dry-run", exitOK, `warning: .*application shop`},
		{"topic alter shop-counts-changelog -c segment.ms=1h", exitOK, `^shop-counts-changelog altered\n$`},
		{"group delete shop --dry-run", exitOK, `warning: streams application shop loses its position`},
		{"group delete shop --topic lines --dry-run", exitOK, `warning: streams application shop loses its position`},
		{"topic delete --allow-breaking shop " + both, exitOK, `deleted`},
	})
	s.expectError("moldau topic undelete shop-counts-repartition")
	s.expect("topic delete -r shop-c.* --permanent -y", exitFailed, "left out what may belong to streams application shop")
	s.mustRun("", append([]string{"topic", "undelete"}, strings.Fields(both)...)...)
	s.expectNextTotal(6)

	s.expect("topic delete --allow-breaking shop "+both, exitOK, "deleted")
	s.expectError("repartition topic shop-counts-repartition was deleted")
	s.expect("streams reset shop", exitOK, "")
	s.expectNextTotal(7)

	s.expect("topic delete --allow-breaking shop "+both, exitOK, "deleted")
	s.expect("streams accept shop", exitOK, "")
	s.expectNextTotal(1)
}

func TestResizingAnInternalTopicNeedsConsent(t *testing.T) {
	s := newAppleShop(newApplyShell(t))
	for _, topic := range []string{"shop-counts-changelog", "shop-counts-repartition"} {
		s.expectOutput("topic alter -p 4 --yes "+topic, exitFailed, `^[^\n]*application shop.*\n.*--allow-breaking shop\n$`)
		s.apply("topics:\n  - name: "+topic+"\n    partitions: 4\n", "--yes", exitFailed, "--allow-breaking shop")
	}
	for _, topic := range []string{"shop-counts-repartition", "shop-counts-changelog"} {
		s.expect("topic alter -p 4 --yes --allow-breaking shop "+topic, exitOK, "altered")
		s.expectError("topic shop-counts-repartition has grown from 1 to 4 partitions")
	}
	s.expect("streams reset shop", exitOK, "deleted")
	s.expectNextTotal(6)
}

// The group keeps the offsets of the old repartition topic, with the checkpoint of the old store.
func TestTopicsOfAReplacedStoreAreTheUsers(t *testing.T) {
	s := newAppleShop(newApplyShell(t))
	s.mustRun("apple\n", "produce", "lines")
	if err := s.count("sums"); err != nil {
		t.Fatal(err)
	}
	s.matchSteps([]step{
		{"topic list -r shop-.*s-.*", exitOK, `SIZE\nshop-counts-changelog .*\nshop-counts-repartition .*\n\nNot shown: 2 `},
		{"group delete shop --topic shop-counts-repartition --dry-run", exitOK, `nothing was deleted\n$`},
		{"topic delete shop-counts-changelog shop-counts-repartition", exitOK, `^(shop-counts-\S+ deleted.*\n){2}$`},
		{"topic delete shop-sums-changelog", exitFailed, `--allow-breaking shop`},
	})
	if err := s.count("sums"); err != nil {
		t.Error(err)
	}
}

func TestPatternsLeaveOutDoubtfulTopics(t *testing.T) {
	s := newAppleShop(newApplyShell(t, "super.users=User:root", "allow.everyone.if.no.acl.found=true"))
	s.mustRun("", "topic", "create", "java-counts-changelog", "expired-counts-changelog")
	// Kafka Streams commits only the partition time, which says nothing about stores.
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "lines", LeaderEpoch: -1, Metadata: offsetmeta.Accept("")})
	client, err := kgo.NewClient(kgo.SeedBrokers(s.bootstrap()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := kadm.NewClient(client).CommitAllOffsets(t.Context(), "java", offsets); err != nil {
		t.Fatal(err)
	}
	s.matchSteps([]step{
		{"topic delete -r (java|expired)-.* -y", exitOK,
			`^expired-counts-changelog deleted.*\nleft out what may belong to streams application java: java-counts-`},
		{"topic delete java-counts-changelog", exitOK, `deleted.*\nwarning: streams application java may keep its state`},
		{"group delete -r java -y", exitFailed, `left out java`},
		{"acl create --principal alice --operation read --group shop", exitOK, ``}, // hides the group
		{"topic list -r shop-.*", exitOK, `SIZE\n(shop-.*\n){3}$`},
		{"topic delete -r shop-.* -y", exitOK,
			`^shop-logs deleted.*\nleft out what may belong to .* shop: .*\nwarning: .*group shop: not authorized`},
	})
}

func TestConnectorsOwnTheirTopicsAndGroups(t *testing.T) {
	s := newApplyShell(t)
	const position = "moldau-pg-source-office.position"
	s.mustRun("", "topic", "create", "office.public.invoices", "_moldau_pg_status", position, "_mine", "a-b-changelog")
	s.mustRun("", "group", "seek", "moldau-pipe-archive", "--topic", "office.public.invoices", "--to", "start")
	s.matchSteps([]step{
		{"topic list", exitOK, `SIZE\n_mine .*\na-b-changelog .*\noffice.public.invoices .*\n\nNot shown: 3 internal`},
		{"cluster info", exitOK, `topics +3 and 3 internal, with`},
		{"export --only topics", exitOK, `topics:\n  - name: _mine\n(    .*\n)+  - name: office\.\S+\n(    .*\n)+[^-]*a-b-`},
		{"topic delete -r moldau.* -y", exitFailed, `left out 1 internal topic of connector office`},
		{"topic delete --dry-run " + position, exitOK, `warning: connector office keeps its position`},
		{"group delete -r .* -y", exitFailed, `left out moldau-pipe-archive, which belongs to connector archive`},
	})
	s.apply("topics: []\n", "--prune topics --scope * --yes", exitOK, "a-b-changelog is kept")
	s.expectOutput("topic list --internal", exitOK, `\n_mine .*\n_moldau_pg_status .*\na-b-changelog .*\nmoldau-pg.*\n$`)
}

func TestOnlyADeletionWarnsOfAQueue(t *testing.T) {
	s := newApplyShell(t)
	s.mustRun("", "queue", "create", "emails")
	s.expect("topic delete dlq.emails --dry-run", exitOK, "warning: queue emails loses")
	if r := s.run("", "topic", "trim-prefix", "dlq.emails", "--before", "@-30d"); r.stderr != "" {
		t.Errorf("trimming the dead letters printed %q", r.stderr)
	}
}

func TestDeletionNamesTheReadersAndWritersOfATopic(t *testing.T) {
	f := newFrontEnds(t)
	s := newAppleShop(f.shell)
	s.mustRun("", "topic", "create", "copies")
	for _, queue := range []string{"first", "second"} {
		s.mustRun("", "queue", "create", queue, "--topic", "lines", "--use-existing")
	}
	pipe := s.start("pipe", "copy", "--topics", "lines", "--to", "copies")
	poll.Until(t, "the pipe has reported its input", func() bool {
		return strings.Contains(s.run("", "pipe", "status", "copy").stdout, "exactly-once")
	})
	pipe.stop()
	asked := f.post("topic/delete", `{"name":"lines"}`)
	for _, risk := range []string{
		"pipe copy reads lines", "streams application shop reads lines", "queue first loses", "queue second loses",
	} {
		s.expect("topic delete lines --dry-run", exitOK, "warning: "+risk)
		if !asked.IsRisk || !strings.Contains(asked.Message, risk) {
			t.Errorf("the console responds with %+v, want %q", asked, risk)
		}
	}
	s.expect("topic delete copies --dry-run", exitOK, "warning: pipe copy writes to copies")
	s.apply("topics: []\n", "--prune topics --scope copies --dry-run", exitFailed, "pipe copy writes to it")
	if r := s.run("", "topic", "delete", "shop-logs"); r.stderr != "" {
		t.Errorf("deleting an unused topic printed %q", r.stderr)
	}
}

func TestDryRunsGiveTheRefusalsOfDeletions(t *testing.T) {
	s := newApplyShell(t, "super.users=User:root", "allow.everyone.if.no.acl.found=true",
		"group.initial.rebalance.delay.ms=0")
	s.mustRun("", "topic", "create", "read", "idle", "foreign")
	s.mustRun("one\n", "produce", "read")
	s.mustRun("", "group", "seek", "running", "--topic", "read,idle", "--to", "start")
	s.mustRun("", "group", "seek", "foreign", "--topic", "read", "--to", "start")
	s.expect("acl create --principal * --operation describe --topic foreign --group foreign", exitOK, "created")
	s.expect("acl create --principal * --operation describe --cluster", exitOK, "created")
	member := s.start("consume", "read", "--group", "running")
	defer member.stop()
	member.await(t, "one\n")
	for command, refusal := range map[string]string{
		"group delete running":                   "NON_EMPTY_GROUP",
		"group delete -r run.* -y":               "NON_EMPTY_GROUP",
		"group delete running --topic read":      "GROUP_SUBSCRIBED_TO_TOPIC",
		"group delete running --topic foreign":   "has no offsets for topic foreign",
		"group delete foreign":                   "GROUP_AUTHORIZATION_FAILED",
		"topic delete foreign":                   "TOPIC_AUTHORIZATION_FAILED",
		"topic trim-prefix foreign --before end": "TOPIC_AUTHORIZATION_FAILED",
	} {
		s.expect(command+" --dry-run", exitFailed, refusal)
		s.expect(command, exitFailed, refusal)
	}
	s.expect("group delete running --topic idle --dry-run", exitOK, "nothing was deleted")
}

func TestConsoleAsksBeforeItBreaksAnApplication(t *testing.T) {
	f := newFrontEnds(t)
	newAppleShop(f.shell)
	for _, request := range [][2]string{
		{"topic/config", `"name":"shop-counts-changelog","key":"cleanup.policy","value":"delete"`},
		{"topic/partitions", `"name":"shop-counts-changelog","partitions":4`},
		{"topic/trim", `"name":"shop-counts-repartition"`},
		{"topic/delete", `"name":"shop-counts-changelog"`},
		{"group/delete", `"name":"shop"`},
	} {
		path, fields := request[0], request[1]
		asked := f.post(path, "{"+fields+"}")
		if !asked.IsRisk || !strings.Contains(asked.Message, "streams application shop") {
			t.Errorf("%s: %+v", path, asked)
		}
		if got := f.post(path, fmt.Sprintf(`{%s,"accepted":%q}`, fields, asked.Message)); got != (refusal{}) {
			t.Errorf("%s with consent: %+v", path, got)
		}
	}
}

func TestMoveKeepsItsThrottle(t *testing.T) {
	f := newFrontEnds(t)
	f.matchSteps([]step{
		{"topic create slow other -p 1 -r 1", exitOK, ``},
		{"topic move slow -p 0 --replicas 1", exitOK, ``},
		{"topic move other -p 0 --replicas 3", exitOK, ``},
	})
	f.mustRun(strings.Repeat(strings.Repeat("x", 10_000)+"\n", 1000), "produce", "slow", "--compression", "none")
	mover := f.start("topic", "move", "slow", "-p", "0", "--replicas", "1,2", "--throttle", "1KiB")
	f.awaitOutput("cluster reassignments", "slow")
	mover.stop()
	const rate = "config describe broker 2 --key follower.replication.throttled.rate"
	f.matchSteps([]step{
		{"topic list slow", exitOK, ` ok `}, // as in the cluster's health
		{"topic move other -p 0 --replicas 3,1", exitOK, `done: 1 move`},
		{"topic move other -p 0 --leader 1", exitOK, `done: 1 move`},
		{"cluster reassignments", exitOK, `\nslow `},
		{rate, exitOK, ` 1024 `},
		{"config describe topic slow", exitOK, `follower.replication.throttled.replicas +0:2 `},
		{"config describe topic other --key follower.replication.throttled.replicas", exitOK, `replicas[^:]*$`},
		{"topic move slow -p 0 --replicas 1,2 --throttle 1GiB", exitOK, `done: 1 move`},
		{rate, exitFailed, `unknown config key`},

		// An operator's permanent throttle stays too.
		{"topic alter slow -c follower.replication.throttled.replicas=*", exitOK, ``},
		{"config set broker 2 follower.replication.throttled.rate=50000000", exitOK, ``},
		{"topic move other -p 0 --replicas 1,2,3", exitOK, ``},
		{rate, exitOK, ` 50000000 `},
	})
}

func (s shell) awaitOutput(args, text string) {
	s.t.Helper()
	poll.Until(s.t, "moldau "+args+" prints "+text, func() bool {
		return strings.Contains(s.run("", strings.Fields(args)...).stdout, text)
	})
}
