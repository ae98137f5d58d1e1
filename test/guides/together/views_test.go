package together

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau/test/support/livedin"
)

// view is a command that changes nothing, and a fact that it must show.
type view struct {
	line string
	// text and json are regular expressions for the output in each format. The JSON has no white space. If
	// json is empty, text applies to both.
	text, json string
	hides      string // a regular expression that the standard output must not match
	code       int
	creates    string // a file, which the command refuses to replace
}

// excusedCommands has the commands without a view, by the reason.
var excusedCommands = map[string]string{
	"it changes the cluster, and has no dry run": `produce, acl create, backup create, bench, client subscribe,
		client unsubscribe, cluster add-voter, cluster remove-voter, cluster set-aside delete, cluster unregister,
		config set, iceberg forget, iceberg sink, mirror alter, mirror create, mirror delete, mirror failover,
		mirror promote, mirror resume, mirror resync, pg dismiss, pg forget, pg resync, pipe forget,
		hook forget, run forget,
		queue create, queue delete, queue pause,
		queue purge, queue resume, queue work, quota delete, quota set, schema delete, schema register, streams accept,
		streams skip, token create, token renew, token revoke, txn abort, user create, user delete, user set-password`,
	"it runs brokers":                       "demo, dev, serve",
	"it needs a stopped node":               "cluster recover, cluster rejoin, log repair, log verify",
	"it needs records that a fault has cut": "cluster set-aside export",
	"it does not use a cluster":             "completion, config check, config docs, context, help, security, version",
}

func commandViews(c *livedin.Cluster) []view {
	return slices.Concat(topicViews(), groupViews(), clusterViews(c))
}

// ofApplications matches the internal topics of the streams applications.
const ofApplications = `shop-(eu-)?(counts|months)-|old-|java-`

func topicViews() []view {
	return []view{
		{
			line: "topic list", text: `(?s)\ncopied .*read-only.*\nshop-logs .*Not shown: 21 internal topics`,
			json:  `"name":"copied"[^}]*"readOnly":true,"owner":{"kind":"mirror","name":"prod"}`,
			hides: ofApplications + `|__|_moldau|\.position|scratch`,
		},
		{line: "topic list events", text: `B local, \d+ B remote`, json: `"remoteBytes":[1-9]`},
		{line: "topic list --internal", text: `(?s)_moldau_pg_status.*shop-eu-counts-changelog`},
		{line: "topic list --deleted", text: `scratch`},
		{line: "topic list --under-replicated", text: `^no topics`, json: `^\[]$`},
		{line: "topic describe events", text: `B remote`, json: `"remoteBytes":[1-9]`},
		{line: "topic describe copied", text: `owner +mirror prod \(read-only\)`, json: `"readOnly":true,"owner"`},
		{line: "topic describe shop-eu-counts-changelog", text: `application shop-eu `, json: `"name":"shop-eu"`},
		{line: "topic describe java-totals-changelog", text: `application java `, json: `"name":"java"`},
		{line: "topic count orders", text: `(?s)RECORDS.* [1-9]\d*\n`, json: `"records":[1-9]`},
		{line: "topic create new --dry-run", text: `new would be created`, json: `"new"`},
		{line: "topic alter --regex shop.* -p 9 --dry-run", text: `shop-logs`, hides: ofApplications},
		{line: "topic alter --regex shop.* -c moldau.protected=true --dry-run", text: `shop-eu-months-changelog`},
		{line: "topic alter shop-counts-changelog -p 9 --dry-run", text: `--allow-breaking shop\b`, code: 1},
		{line: "topic alter copied -p 9 --dry-run", text: `mirror`, code: 1},
		{
			line: "topic delete --regex [a-km-z_].* --dry-run", text: `(?s)shop-logs.*warning: queue emails`,
			hides: ofApplications + `|__|_moldau|\.position`,
		},
		{line: "topic delete old-counts-changelog --dry-run", text: `streams reset old`, code: 1},
		{line: "topic delete ledger --dry-run", text: `is protected`, code: 1},
		{line: "topic move orders -p 0 --leader 2 --dry-run", text: `orders|no replicas`, json: `"moves"`, hides: `moving`},
		{line: "topic trim-prefix lines --before end --dry-run", text: `lines +1 +0 `, json: `"oldStartOffset":0`},
		{line: "topic trim-prefix copied --before end --dry-run", text: `read-only copy of mirror prod`, code: 1},
		{line: "topic undelete scratch --dry-run", text: `scratch`},
		{line: "consume events --until end", text: `word-11`},
		{line: "consume orders --until end", text: `cents`, json: `"key":"k19"`},
		{line: "consume --regex shop-.* --until end", text: `left out 4 internal topics of streams application shop-eu`},
		{line: "schema list", text: `payments-value`, hides: `retired`},
		{line: "schema list --all-versions --deleted", text: `retired`},
		{line: "schema config", text: `BACKWARD`},
		{line: "schema describe orders-value", text: `Money`},
		{line: "schema diff orders-value", text: `note`},
		{line: "schema check orders-value order2.avsc --reference Money=money:1", text: `would accept`, json: `true`},
		{line: "schema import --topic _schemas --dry-run", text: `_schemas`, code: 1},
	}
}

func groupViews() []view {
	return []view{
		{
			line: "group list", text: `(?s)billing +Stable +classic.*emails .*share.*java .*streams.*modern .*consumer`,
			json: `"name":"modern","state":"Stable","type":"consumer"`,
		},
		{line: "group describe billing", text: `orders`},
		{line: "group describe modern", text: `payments`},
		{line: "group offsets remote-readers", text: `copied,0,5`, json: `"offset":5`},
		{line: "group journal billing", text: `joined`, json: `"cause":"join"`},
		{line: "group seek emptied --to start --dry-run", text: `orders`},
		{line: "group seek billing --to start --dry-run", text: `active members`, code: 1},
		{line: "group delete billing --dry-run", text: `active members`, code: 1},
		{
			line: "group delete --regex [^bm].*|moldau.* --dry-run", text: `(?s)emptied.*remote-readers`,
			hides: `shop|old|java|emails|paused|archive`,
		},
		{line: "queue list", text: `(?s)emails.*paused`},
		{line: "queue describe emails", text: `dlq\.emails`},
		{line: "queue dead-letters emails", text: `letter-1`, hides: `letter-2`},
		{line: "queue redrive emails --dry-run", text: `would redrive 1 record`, json: `:1\b`},
		{line: "streams list", text: `(?s)java.*old.*shop.*shop-eu`},
		{line: "streams describe shop", text: `shop-months-changelog`, hides: `shop-eu`},
		{line: "streams describe java", text: `java-totals-changelog`},
		{line: "streams lag shop", text: `lag +0 records`, json: `"shop-counts-changelog"`, hides: `shop-eu`},
		{line: "streams topology shop", text: `shop-counts-repartition`},
		{line: "streams reset old --dry-run", text: `old-months-changelog`},
		{line: "streams reset shop --dry-run", text: `is running`, code: 1},
		{line: "txn list", text: `checkout +Ongoing`, json: `"checkout"`},
		{line: "txn describe checkout", text: `ledger`},
		{line: "txn find-hanging", text: `no hanging`, json: `\[]`},
		{line: "pg status", text: `(?s)archive.*office`, hides: `branch`},
		{line: "pg source office --dsn-file office.dsn --tables public.invoices --check", text: `preconditions hold`, json: `^\[]$`},
		{line: "pg sink archive --dsn-file archive.dsn --topics office.public.invoices --check", text: `preconditions hold`, json: `^\[]$`},
		{line: "pipe status", text: `no connectors`, json: `^\[]$`},
		{line: "hook status", text: `no connectors`, json: `^\[]$`},
		{line: "run status", text: `sink +archive`, json: `"name":"archive"`},
		{line: "iceberg status", text: `no connectors`, json: `^\[]$`},
	}
}

func clusterViews(c *livedin.Cluster) []view {
	return []view{
		{line: "cluster info", text: `and 21 internal.*\nhealth +ok`, json: `"underReplicatedPartitions":0`},
		{line: "cluster health", text: `^healthy`, json: `"healthy":true`},
		{line: "cluster quorum", text: `can lose +1 voter`, json: `"failuresTolerated":1`},
		{line: "cluster log-dirs --topic moving", text: `moving`},
		{line: "cluster reassignments", text: `moving`},
		{line: "cluster balance --dry-run", text: `moving`},
		{line: "cluster can-restart 3", text: `safe to restart`, json: `true`},
		{line: "cluster drain 3 --dry-run", text: `needs 3 replicas`, code: 1},
		{line: "cluster decommission 3 --dry-run", text: `needs 3 replicas`, code: 1},
		{line: "cluster elect moving --dry-run", text: `preferred leader|no election`, json: `\[]`},
		{line: "cluster finalize-upgrade --dry-run", text: `nothing to finalize`, json: `\[]`},
		{line: "cluster upgrade-feature share.version=1 --allow-downgrade --dry-run", text: `share\.version`},
		{line: "cluster set-aside list --deleted", text: `scratch`},
		{line: "config describe group emails", text: `dlq\.emails`},
		{line: "config describe topic moving", text: `throttled\.replicas`},
		{line: "export", text: `(?s)shop-logs.*emails.*alice`, json: `"topics":.*"shop-logs"`, hides: ofApplications + `|__|_moldau|\.position`},
		{line: "apply -f all.yaml --check", text: `no changes`, json: `"changes":\[]`},
		{line: "apply -f all.yaml --prune topics --scope * --dry-run", text: `no changes`, json: `"changes":\[]`},
		{line: "mirror list", text: `prod`},
		{
			line: "mirror status prod", text: `snapshot +\d.*Z\n(?s:.*)moldau-pg-source-branch\.position +mirroring`,
			json: `"takenAt":"[^"]+","laterRecords"`, hides: `_moldau_pg_status`,
		},
		{line: "mirror copy-acls --dry-run --source-bootstrap-server " + c.Source.Address, text: `no authorizer`},
		{line: "tier status", text: `events`},
		{line: "tier verify", text: ` 0 problems`, json: `"problems":\[]`},
		{line: "tier restore --dry-run", text: `events`},
		{line: "tier take-ownership --dry-run", text: `events`},
		{line: "backup list backups", text: `1,2,3`},
		{line: "backup verify backups", text: ` 0 problems`, json: `"problems":\[]`},
		{line: "backup restore backups --to restored --node-id 1 --dry-run", text: `would restore node 1`, json: `"nodeId":1`},
		{line: "log dump " + filepath.Join(c.Nodes[0].Dir, "moving-0"), text: `moving-0`},
		{line: "acl list", text: `User:alice`},
		{line: "acl explain --principal alice --topic orders --operation read", text: `^ALLOWED`, json: `"allowed":true`},
		{line: "acl delete --principal alice --dry-run", text: `billing`},
		{line: "quota list", text: `10485760`},
		{line: "user list", text: `alice`},
		{line: "token list", text: `cannot be managed anonymously`, code: 1},
		{line: "token describe none", text: `cannot be managed anonymously`, code: 1},
		{line: "client list", text: `billing`},
		{line: "client subscriptions", text: `1000`},
		{line: "client metrics billing", text: `kgo`},
		{line: "debug logs --node 1", text: `quorum has a leader`},
		{line: "debug profile heap --node 1 --file heap.pprof", text: `heap\.pprof`, creates: "heap.pprof"},
		{line: "debug bundle --duration 0 --file bundle.zip", text: `bundle\.zip`, creates: "bundle.zip"},
	}
}

// linesForAnyObject applies each command for one topic or group to all kinds of them. Many are refused.
func linesForAnyObject() (lines []string) {
	for _, topic := range livedin.Topics {
		for _, format := range []string{
			"topic describe %s", "topic delete %s --dry-run", "topic alter %s -p 9 --dry-run",
			"topic trim-prefix %s --before end --dry-run", "consume %s --until end --max 3",
		} {
			lines = append(lines, fmt.Sprintf(format, topic))
		}
	}
	for _, group := range livedin.Groups {
		for _, command := range []string{
			"group describe", "group offsets", "group journal", "group delete --dry-run", "group seek --to start --dry-run",
			"queue describe", "queue dead-letters", "queue redrive --dry-run",
			"streams describe", "streams lag", "streams topology", "streams reset --dry-run",
		} {
			lines = append(lines, command+" "+group)
		}
	}
	return lines
}

// routeFact is a request to the console's API, and a regular expression for its response.
type routeFact struct{ path, pattern string }

func routeFacts() []routeFact {
	return []routeFact{
		{"session", `"registry":true`},
		{"permissions", `"createTopic":true`},
		{"cluster", `"healthy":true.*"topic":"moving"`},
		{"broker?id=1", `"logDirs":{"value":\[{"path"`},
		{"broker/traffic?id=1", `"connections":[1-9]`},
		{"chart?kind=records&width=600", `<svg`},
		{"clients", `"id":"billing"`},
		{"client?instance=", `"billing"`}, // checkRoute adds the ID
		{"client/subscriptions", `"name":"all"`},
		{"topics", `"name":"shop-eu-counts-changelog"[^}]*"internal":true[^}]*"name":"shop-eu"`},
		{"topics", `"name":"events"[^}]*"remoteBytes":[1-9]`},
		{"topics", `"name":"moving"[^}]*"underReplicatedPartitions":0`},
		{"topics/deleted", `"topic":"scratch"`},
		{"topic?name=copied", `"readOnly":true,"owner":{"kind":"mirror"`},
		{"topic/counts?name=orders", `"records":[1-9]`},
		{"topic/groups?name=orders", `"billing".*"emptied"`},
		{"topic/records?name=orders", `"format":"avro"`},
		{"schemas", `"payments-value","type":"PROTOBUF"`},
		{"schema?name=orders-value", `"versions":\[1,2]`},
		{"groups", `"name":"java"[^}]*"type":"streams"`},
		{"group?name=modern", `"topic":"payments"`},
		{"group/journal?name=billing", `"cause":"join"`},
		{"queues", `"name":"paused"[^}]*"paused":true`},
		{"queue?name=emails", `"deadLetterTopic":"dlq.emails"`},
		{"transactions", `"id":"checkout"`},
		{"applications", `"name":"shop-eu"[^}]*"internalTopics":4`},
		{"application?name=shop", `"shop-months-changelog"`},
		{"connectors", `^\[{"kind":"sink","name":"archive".*"name":"office"`},
		{"mirrors", `"name":"copied","state":"mirroring"`},
		{"users", `"name":"alice"`},
		{"acls", `"principal":"User:alice"`},
		{"quotas", `"producer_byte_rate":10485760`},
	}
}

func pathsForAnyObject() (paths []string) {
	for _, topic := range livedin.Topics {
		for _, route := range []string{"topic", "topic/groups", "topic/records"} {
			paths = append(paths, route+"?name="+topic)
		}
	}
	for _, group := range livedin.Groups {
		for _, route := range []string{"group", "group/journal", "queue", "application"} {
			paths = append(paths, route+"?name="+group)
		}
	}
	return paths
}
