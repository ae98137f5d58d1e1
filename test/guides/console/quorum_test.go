package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

type object = map[string]any

// A change is what a form sends, with the command that does the same.
type change struct {
	body    any
	command string
	// done is a text that the page has only if the change is done, or after a "!" only if it is not.
	page, done string
}

func (c change) isDone(t *testing.T, s session) (isDone bool) {
	poll.Until(t, c.page+" can be read", func() bool {
		status, page := s.call(t, c.page, nil)
		text, isNegated := strings.CutPrefix(c.done, "!")
		isDone = strings.Contains(string(page), text) != isNegated
		return status == http.StatusOK
	})
	return isDone
}

// A session is a login to the console. Each has its own connections, on which a change blocks no other.
type session struct {
	node    *subject.Node
	browser *http.Client
}

func logInAsRoot(t *testing.T, node *subject.Node) session {
	jar, err := cookiejar.New(nil)
	must(t, err)
	s := session{node, &http.Client{Jar: jar}}
	credentials := object{"mechanism": "SCRAM-SHA-512", "username": "root", "password": "root-secret"}
	poll.Every(time.Second).Until(t, "root is logged in", func() bool {
		status, _ := s.call(t, "login", credentials)
		return status == http.StatusOK
	})
	return s
}

func (s session) call(t *testing.T, path string, body any) (status int, response []byte) {
	return callAPIWith(t, s.browser, s.node, path, body)
}

// A scene has what the changes need to know about the cluster of prepareChanges.
type scene struct {
	started time.Time // of the open transaction
}

// changes returns a change for each route.
func (s scene) changes() map[string]change {
	alice := object{"user": "alice"}
	return map[string]change{
		"topic/create": {object{"name": "created"}, "topic create created", "topics", `"created"`},
		"topic/delete": {object{"name": "deleted"}, "topic delete deleted", "topics", `!"deleted"`},
		"topic/undelete": {
			object{"name": "restored"}, "topic undelete restored", "topics", `"restored"`,
		},
		"topic/partitions": {
			object{"name": "grown", "partitions": 2}, "topic alter grown --partitions 2",
			"topic?name=grown", `"partition":1`,
		},
		"topic/config": {
			object{"name": "changed", "key": "segment.ms", "value": "7654321"},
			"topic alter changed -c segment.ms=7654321", "topic?name=changed", "7654321",
		},
		"topic/replicas": {
			object{"name": "moved", "replicas": []int{1, 2, 3}}, "topic move moved --partition 0 --replicas 1,2,3",
			"topic?name=moved", `"replicationFactor":3`,
		},
		"reassignments/cancel": {object{}, "cluster reassignments --cancel", "cluster", `!"topic":"throttled"`},
		// `moldau produce` reads its standard input, and reports how far it has come.
		"topic/produce": {object{"name": "written"}, "", "topic?name=written", `!"endOffset":0`},
		"topic/trim": {
			object{"name": "trimmed"}, "topic trim-prefix trimmed --before end --yes",
			"topic?name=trimmed", `"startOffset":1`,
		},
		"broker/config": {
			object{"key": "log.roll.ms", "value": "8765432"}, "config set broker log.roll.ms=8765432",
			"broker?id=1", "8765432",
		},
		"group/reset": {
			object{"name": "reset", "changes": []object{{"topic": "changed", "before": 0, "after": 1}}},
			"group seek reset --to end", "group?name=reset", `"offset":1`,
		},
		"group/delete":  {object{"name": "gone"}, "group delete gone", "groups", `!"gone"`},
		"queue/redrive": {object{"name": "jobs"}, "queue redrive jobs", "queue?name=jobs", `"ready":1`},
		"transaction/abort": {
			object{"name": "checkout", "started": s.started}, "txn abort checkout --yes", "transactions", `!"checkout"`,
		},
		"schema/register": {
			object{"name": "registered", "type": "AVRO", "text": `"int"`},
			"schema register registered testdata/int.avsc", "schemas", `"registered"`,
		},
		"schema/compatibility": {
			object{"name": "relaxed", "level": "NONE"}, "schema config relaxed --compatibility NONE",
			"schema?name=relaxed", `"NONE"`,
		},
		"schema/delete": {object{"name": "retired"}, "schema delete retired --yes", "schemas", `!"retired"`},
		"user/set": {
			object{"name": "eve", "password": "secret", "create": true}, "user create eve --generate", "users", `"eve"`,
		},
		"user/delete": {object{"name": "bob"}, "user delete bob", "users", `!"bob"`},
		"acl/create": {
			[]any{denial("User:eve", "g")}, "acl create --principal eve --deny --operation read --group g",
			"acls", "User:eve",
		},
		"acl/delete": {
			denial("User:bob", "g"), "acl delete --principal bob --deny --operation read --group g --yes",
			"acls", "!User:bob",
		},
		"quota/set": {
			object{"entity": alice, "key": "producer_byte_rate", "value": "1MiB"},
			"quota set --user alice producer_byte_rate=1MiB", "quotas", "producer_byte_rate",
		},
		"quota/delete": {
			object{"entity": alice, "keys": []string{"consumer_byte_rate"}},
			"quota delete --user alice consumer_byte_rate", "quotas", "!consumer_byte_rate",
		},
	}
}

func TestEveryChangingRouteIsTriedWithoutAQuorum(t *testing.T) {
	source, err := os.ReadFile("../../../internal/web/console/routes.go")
	must(t, err)
	harmless := strings.Fields("login logout sso-begin sso-finish topic/records topic/download group/preview")
	var routes []string
	for _, match := range regexp.MustCompile(`"(?:POST|PUT|PATCH|DELETE) /api/([^"]+)"`).FindAllSubmatch(source, -1) {
		if route := string(match[1]); !slices.Contains(harmless, route) {
			routes = append(routes, route)
		}
	}
	slices.Sort(routes)
	if tried := slices.Sorted(maps.Keys(scene{}.changes())); !slices.Equal(tried, routes) {
		t.Errorf("scene.changes has\n%q\nand the console has\n%q", tried, routes)
	}
}

// prepareChanges creates what the changes work on. The node must be the active controller.
func prepareChanges(t *testing.T, node *subject.Node, id int) scene {
	cl := connect(t, node.Address)
	for topic := range strings.FieldsSeq("deleted restored grown changed trimmed written orders") {
		cl.createTopic(topic, 1, 3)
	}
	cl.createTopic("moved", 1, 1)
	cl.createTopic("throttled", 1, 1)
	runCommand(t, node, "queue create jobs")
	for topic := range strings.FieldsSeq("restored changed trimmed jobs") {
		cl.produce(&kgo.Record{Topic: topic, Value: []byte("x")})
	}
	runCommand(t, node, "queue work jobs --max 1 --reject-status 1 -- false")
	for _, group := range []string{"reset", "gone"} {
		var offsets kadm.Offsets
		offsets.AddOffset("changed", 0, 0, -1)
		must(t, cl.admin.CommitAllOffsets(t.Context(), group, offsets))
	}
	open := connect(t, node.Address, kgo.TransactionalID("checkout"), kgo.TransactionTimeout(15*time.Minute))
	must(t, open.BeginTransaction())
	open.produce(orders(1)...)
	for _, subject := range []string{"relaxed", "retired"} {
		runCommand(t, node, "schema register "+subject+" testdata/int.avsc")
	}
	runCommand(t, node, "user create bob --generate")
	runCommand(t, node, "quota set --user alice consumer_byte_rate=1MiB")
	runCommand(t, node, "acl create --principal bob --deny --operation read --group g")
	cl.leadEverythingFrom(int32(id))
	runCommand(t, node, "topic delete restored")
	cl.startSlowMove("throttled")
	described, err := admin.NewClient(cl.Client).DescribeTxns(t.Context(), []string{"checkout"})
	must(t, err)
	return scene{*described[0].Started}
}

// leadEverythingFrom makes a broker the leader of all its partitions, and so each coordinator. Without the other
// brokers, it then still receives every change.
func (c client) leadEverythingFrom(broker int32) {
	poll.Every(500*time.Millisecond).Until(c.t, "one broker leads all partitions", func() bool {
		topics, err := c.admin.ListTopicsWithInternal(c.t.Context())
		must(c.t, err)
		var moves kadm.AlterPartitionAssignmentsReq
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if at := slices.Index(p.Replicas, broker); at >= 0 && p.Leader != broker {
				moves.Assign(p.Topic, p.Partition, slices.Concat(p.Replicas[at:], p.Replicas[:at]))
			}
		})
		_, err = c.admin.AlterPartitionAssignments(c.t.Context(), moves)
		_, electionErr := c.admin.ElectLeaders(c.t.Context(), kadm.ElectPreferredReplica, nil)
		must(c.t, cmp.Or(err, electionErr))
		return len(moves) == 0
	})
}

// A change that is not said to be unknown must not take effect when the quorum returns.
func TestChangesWithoutAQuorumAreUnknownOrNotDone(t *testing.T) {
	skipInSample(t)
	t.Run("console", func(t *testing.T) {
		tryWithoutAQuorum(t, func(s session, route string, c change) (string, bool) {
			status, response := s.call(t, route, c.body)
			return string(response), status == http.StatusOK && !strings.Contains(string(response), `"error"`)
		})
	})
	t.Run("commands", func(t *testing.T) {
		// A request times out after 10 s, so its retry begins just before the end.
		const timeout, slack = 11 * time.Second, 7 * time.Second
		tryWithoutAQuorum(t, func(s session, _ string, c change) (string, bool) {
			if c.command == "" {
				return "", false
			}
			start := time.Now()
			line := fmt.Sprintf("-b %s --timeout %v %s", s.node.Address, timeout, c.command)
			_, stderr, code := subject.RunCommand(t, strings.Fields(line)...)
			if took := time.Since(start); took > timeout+slack {
				t.Errorf("%s has taken %v with --timeout %v", c.command, took, timeout)
			}
			if code > 1 {
				t.Errorf("%s: %s", c.command, stderr)
			}
			return stderr, code == 0
		})
	})
}

func tryWithoutAQuorum(t *testing.T, try func(session, string, change) (response string, succeeds bool)) {
	nodes := subject.StartVariedCluster(t, 3, func(_ int, listeners string) []string {
		return []string{
			"listeners=" + listeners + ",CLIENT://" + freeAddress(t),
			"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
			"sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256", "moldau.sasl.initial.users=root:root-secret",
			"authorizer.class.name=" + config.StandardAuthorizer, "super.users=User:ANONYMOUS;User:root",
			"moldau.http.login.listener.name=PLAINTEXT", "moldau.console.listener.name=CLIENT",
			"moldau.schema.registry.listener=127.0.0.1:0", "min.insync.replicas=1", "offsets.topic.num.partitions=1",
			"transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
		}
	})
	leader, err := subject.ActiveController(t.Context(), connect(t, nodes[0].Address).Client, len(nodes))
	must(t, err)
	node := nodes[leader-1]
	changes := prepareChanges(t, node, leader).changes()
	sessions := map[string]session{}
	for route, c := range changes {
		sessions[route] = logInAsRoot(t, node)
		if c.isDone(t, sessions[route]) {
			t.Fatalf("%s seems to be done before it is tried", route)
		}
	}
	others := slices.Concat(nodes[:leader-1], nodes[leader:])
	for _, other := range others {
		other.Kill()
	}
	var refused, confirmed sync.Map
	var wg sync.WaitGroup
	for route, c := range changes {
		wg.Go(func() {
			response, succeeds := try(sessions[route], route, c)
			if succeeds {
				confirmed.Store(route, response)
			} else if !strings.Contains(response, admin.ErrUnknownOutcome.Error()) {
				refused.Store(route, response)
			}
			t.Logf("%s: %s", route, response)
		})
	}
	wg.Wait()
	for _, other := range others {
		other.Restart(t)
	}
	poll.Until(t, "the cluster is healthy", func() bool {
		_, _, code := subject.RunCommand(t, "-b", node.Address, "cluster", "health")
		return code == 0
	})
	for route, response := range refused.Range {
		if route := route.(string); changes[route].isDone(t, sessions[route]) {
			t.Errorf("%s is done, although the response was %s", route, response)
		}
	}
	// With a quorum each change works, so none was refused for a mistake in this test.
	for route, c := range changes {
		poll.Every(time.Second).UntilNoError(t, route+" is done", func() error {
			if c.isDone(t, sessions[route]) {
				return nil
			}
			if response, isConfirmed := confirmed.Load(route); isConfirmed {
				return fmt.Errorf("it was confirmed with %s", response)
			}
			_, response := sessions[route].call(t, route, c.body)
			return fmt.Errorf("the response is %s", response)
		})
	}
}
