package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/web/console"
)

// frontEnds are the command line and the console of one cluster. Its brokers 1, 2 and 3 are in the
// racks a, a and b, and keep records for 100 hours.
type frontEnds struct {
	shell
	console string
}

func newFrontEnds(t *testing.T) frontEnds {
	t.Helper()
	if testing.Short() {
		t.Skip("starts three brokers")
	}
	t.Parallel()
	const retention = "log.retention.hours=100"
	options := cluster.BrokerOptions(t, t.TempDir(), retention, "offsets.topic.num.partitions=1",
		"broker.rack=a", "moldau.http.listener=127.0.0.1:0")
	options.NewConsole = func(o broker.ConsoleOptions) (broker.Console, error) {
		return console.New(console.Options(o))
	}
	first := cluster.StartBroker(t, options).Info()
	for id, rack := range map[int]string{2: "a", 3: "b"} {
		cluster.StartBroker(t, cluster.BrokerOptions(t, t.TempDir(), retention, "offsets.topic.num.partitions=1",
			fmt.Sprint("node.id=", id), "process.roles=broker", "broker.rack="+rack, "moldau.join="+first.Bootstrap))
	}
	cluster.AwaitBrokers(t, first.Bootstrap, 3)
	return frontEnds{newShell(t, "MOLDAU_BOOTSTRAP="+first.Bootstrap), first.Console}
}

// refusal is the console's response to a request that has failed.
type refusal struct {
	Message string
	IsRisk  bool
}

// post returns the zero refusal for a success.
func (f frontEnds) post(path, body string) (r refusal) {
	f.t.Helper()
	req, err := http.NewRequestWithContext(f.t.Context(), http.MethodPost, f.console+"api/"+path,
		strings.NewReader(body))
	if err != nil {
		f.t.Fatal(err)
	}
	req.Header.Set("X-Moldau-Console", "1")
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		f.t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return r
	}
	if err := json.NewDecoder(resp.Body).Decode(&r); err != nil || resp.StatusCode >= http.StatusInternalServerError {
		f.t.Errorf("%s %s: status %d, %+v, %v", path, body, resp.StatusCode, r, err)
	}
	return r
}

func TestConsoleRefusesWhatCommandsRefuse(t *testing.T) {
	f := newFrontEnds(t)
	f.matchSteps([]step{
		{"topic create orders -p 1 -r 2", exitOK, ``},
		{"topic move orders -p 0 --replicas 1,3", exitOK, ``},
		{"user create alice --generate", exitOK, ``},
	})
	acl := func(principal, host, name string) string {
		return fmt.Sprintf(`[{"permission":"ALLOW","operation":"READ","resourceType":"topic","pattern":"literal",`+
			`"principal":%q,"host":%q,"name":%q}]`, principal, host, name)
	}
	f.run("", "queue", "create", "jobs")
	f.run("one\n", "produce", "jobs")
	const addACL = "acl create --operation read --principal "
	for _, c := range []struct{ command, path, body, want string }{
		{"topic move orders -p 0 --replicas 1,2", "topic/replicas", `{"name":"orders","replicas":[1,2]}`, "1 rack instead of 2"},
		{"topic move orders -p 0 --replicas 3", "topic/replicas", `{"name":"orders","replicas":[3]}`, "failures; orders-0 would be in 1 rack"},
		{"topic move orders -p 0 --replicas 1,9", "topic/replicas", `{"name":"orders","replicas":[1,9]}`, "not registered"},
		{"topic move orders -p 0 --replicas 1,1", "topic/replicas", `{"name":"orders","replicas":[1,1]}`, "twice"},
		{"topic create a/b", "topic/create", `{"name":"a/b"}`, "a character other than"},
		{"topic create orders", "topic/create", `{"name":"orders"}`, "already exists"},
		{"topic create t -c retention.ms=7days", "topic/create", `{"name":"t","configs":{"retention.ms":"7days"}}`, "a duration"},
		{"topic delete __consumer_offsets", "topic/delete", `{"name":"__consumer_offsets"}`, "internal topic"},
		{"topic undelete orders", "topic/undelete", `{"name":"orders"}`, "no deleted records"},
		{"topic alter __consumer_offsets -p 60", "topic/partitions", `{"name":"__consumer_offsets","partitions":60}`, "coordinators"},
		{"topic alter orders --delete-config retenton.ms", "topic/config", `{"name":"orders","key":"retenton.ms"}`, "unknown config key"},
		{"config set broker 1 log.dirs=x", "broker/config", `{"name":"1","key":"log.dirs","value":"x"}`, "while the broker runs"},
		{"group delete jobs", "group/delete", `{"name":"jobs"}`, "queue jobs has 1 unfinished record"},
		{"group delete none", "group/delete", `{"name":"none"}`, "does not exist"},
		{"user create alice --password p", "user/set", `{"name":"alice","password":"p","create":true}`, "already exists"},
		{"user create User:bob --password p", "user/set", `{"name":"User:bob","password":"p","create":true}`, "is a principal"},
		{addACL + "user:bob --topic t", "acl/create", acl("user:bob", "*", "t"), "case-sensitive"},
		{addACL + "bob --topic t --host db.example", "acl/create", acl("bob", "db.example", "t"), "not an IP address"},
		{addACL + "bob --topic t*", "acl/create", acl("bob", "*", "t*"), "only a literal *"},
		{"quota set --user User:bob request_percentage=5", "quota/set", `{"entity":{"user":"User:bob"},"key":"request_percentage","value":"5"}`, "is a principal"},
		{"quota set --client-id * request_percentage=5", "quota/set", `{"entity":{"client-id":"*"},"key":"request_percentage","value":"5"}`, "not a wildcard"},
		{"quota set --user a,b request_percentage=5", "quota/set", `{"entity":{"user":"a,b"},"key":"request_percentage","value":"5"}`, "the name of one user"},
		{"quota delete --user bob", "quota/delete", `{"entity":{"user":"bob"}}`, "has no quotas"},
	} {
		command := f.run("", strings.Fields(c.command)...)
		console := f.post(c.path, c.body).Message
		if command.code == exitOK || !strings.Contains(console, c.want) || !strings.Contains(command.stderr, ": "+console+"\n") {
			t.Errorf("moldau %s: exit code %d, %s\nthe console says %q, want the same, with %q",
				c.command, command.code, command.stderr, console, c.want)
		}
	}
	f.matchSteps([]step{{"topic describe orders", exitOK, `\n0 +\d +\d+ +1,3 `}})

	const intoOneRack = `{"name":"orders","replicas":[1,2],"accepted":"orders-0 would be in 1 rack instead of 2"}`
	if r := f.post("topic/replicas", intoOneRack); r != (refusal{}) {
		t.Errorf("an accepted risk is refused: %+v", r)
	}
	f.matchSteps([]step{{"topic describe orders", exitOK, `\n0 +\d +\d+ +1,2`}})
}

func TestConsoleAsksBeforeDataLoss(t *testing.T) {
	f := newFrontEnds(t)
	f.mustRun("", "topic", "create", "orders", "-c", "min.compaction.lag.ms=1h")
	f.mustRun("x\n", "produce", "orders")
	const loss = " can make the brokers delete records"
	for _, c := range []struct{ path, name, key, value, risk string }{
		{"topic/config", "orders", "retention.ms", "101h", ""},
		{"topic/config", "orders", "retention.ms", "100h", "orders: retention.ms=100h" + loss},
		{"topic/config", "orders", "delete.retention.ms", "1h", "orders: delete.retention.ms=1h" + loss},
		{"topic/config", "orders", "min.compaction.lag.ms", "1", "orders: min.compaction.lag.ms=1" + loss},
		{"topic/config", "orders", "local.retention.ms", "1h", ""},
		{"topic/config", "orders", "unclean.leader.election.enable", "TRUE",
			"orders: unclean.leader.election.enable=TRUE" + loss},
		// The present default comes from the brokers' files, in hours.
		{"broker/config", "2", "log.retention.ms", "103h", ""},
		{"broker/config", "3", "log.retention.ms", "99h", "broker 3: log.retention.ms=99h" + loss},
		{"broker/config", "", "log.retention.ms", "104h", ""},
		{"broker/config", "", "log.retention.ms", "103h", "all brokers: log.retention.ms=103h" + loss},
		{"broker/config", "", "log.cleanup.policy", "delete", ""},
	} {
		body := func(accepted string) string {
			return fmt.Sprintf(`{"name":%q,"key":%q,"value":%q,"accepted":%q}`, c.name, c.key, c.value, accepted)
		}
		want := refusal{Message: c.risk, IsRisk: c.risk != ""}
		if got := f.post(c.path, body("another risk")); got != want {
			t.Errorf("%+v: got %+v", c, got)
		}
		if got := f.post(c.path, body(c.risk)); got != (refusal{}) {
			t.Errorf("%+v: with consent, got %+v", c, got)
		}
	}
	f.matchSteps([]step{
		{"config describe topic orders", exitOK, `delete.retention.ms +3600000 +topic`},
		{"topic alter --regex ord.* -c retention.ms=1h", exitFailed, `orders: retention.ms=1h` + loss},
	})

	f.mustRun("", "topic", "create", "empty")
	for _, c := range []struct{ path, body, risk string }{
		{"topic/config", `{"name":"empty","key":"retention.ms","value":"1h"}`, ""},
		{"topic/partitions", `{"name":"empty","partitions":2}`, ""},
		{"topic/partitions", `{"name":"orders","partitions":2}`,
			"orders: with more partitions, new records of a key can go to another partition than its old ones"},
		// The topic has 100 hours. Broker 3 has 99, and then 103 as the others.
		{"topic/config", `{"name":"orders","key":"retention.ms"}`, "orders: the inherited retention.ms=99h" + loss},
		{"broker/config", `{"name":"3","key":"log.retention.ms","value":"103h"}`, ""},
		{"topic/config", `{"name":"orders","key":"retention.ms"}`, ""},
	} {
		if got := f.post(c.path, c.body); got.Message != c.risk {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
