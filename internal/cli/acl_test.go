package cli

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// aclShell starts a broker that enforces ACLs. The shell's principal is User:ANONYMOUS.
func aclShell(t *testing.T, dir, superUsers string) shell {
	t.Helper()
	b := cluster.StartBroker(t, cluster.BrokerOptions(t, dir,
		"authorizer.class.name="+config.StandardAuthorizer, "super.users="+superUsers))
	return newShell(t, "MOLDAU_BOOTSTRAP="+b.Info().Bootstrap)
}

// expect runs a command line and checks its exit code and a part of its output.
func (s shell) expect(args string, code int, want string) {
	s.t.Helper()
	if r := s.run("", strings.Fields(args)...); r.code != code || !strings.Contains(r.stdout+r.stderr, want) {
		s.t.Errorf("moldau %s: exit code %d, want %d, with %q in\n%s%s", args, r.code, code, want, r.stdout, r.stderr)
	}
}

func TestACLCommands(t *testing.T) {
	s := aclShell(t, t.TempDir(), "User:ANONYMOUS;User:root")
	s.expect("acl list -o json", exitOK, "[]")
	s.expect("acl create --principal alice --operation read,write --topic orders --group billing", exitOK, "created 3 ACLs")
	s.expect("acl create --principal bob --operation write --topic-prefix ord --host 10.0.0.0/8", exitOK, "created 1 ACL")
	s.expect("acl create --principal * --deny --operation write --topic * --host 10.9.0.0/16", exitOK, "created 1 ACL")
	s.expect("acl create --principal bob --operation read --topic a,b", exitUsage, "is not a topic name")
	s.expect("acl list", exitOK, "5 ACLs")
	s.expect("acl list --topic orders", exitOK, "4 ACLs")
	s.expect("acl list --principal bob", exitOK, "2 ACLs")

	for args, want := range map[string]string{
		"alice --operation describe --group billing":           "ALLOWED: User:alice DESCRIBE on group billing\n  rule: ALLOW User:alice READ on group \"billing\" from *\n",
		"bob --operation write --topic orders --host 10.1.1.1": `rule: ALLOW User:bob WRITE on topic prefix "ord" from 10.0.0.0/8`,
		"bob --operation write --topic orders --host 10.9.1.1": "DENIED: User:bob WRITE on topic orders from 10.9.1.1\n  rule: DENY User:* WRITE on every topic",
		"bob --operation write --topic orders":                 "note: a client in 10.0.0.0/8 also matches: ALLOW User:bob",
		"alice --operation write --topic orders":               "note: a client in 10.9.0.0/16 also matches: DENY User:*",
		"root --operation write --topic x --host 10.9.1.1":     "rule: the principal is in super.users",
	} {
		s.expect("acl explain --principal "+args, exitOK, want)
	}
	// The command that an explanation suggests adds the missing ACL.
	explain := strings.Fields("acl explain --principal carol --operation describe-configs --cluster")
	_, suggested, _ := strings.Cut(s.mustRun("", explain...), "missing: moldau ")
	s.expect(suggested, exitOK, "created 1 ACL")
	var explained []admin.Explanation
	err := json.Unmarshal([]byte(s.mustRun("", append(explain, "-o", "json")...)), &explained)
	if err != nil || len(explained) != 1 || !explained[0].Allowed {
		t.Errorf("explained %+v, %v", explained, err)
	}

	s.expect("acl delete --topic orders --dry-run", exitOK, "would delete 2 ACLs")
	s.expect("acl delete --topic orders", exitOK, "deleted 2 ACLs")
	s.expect("acl delete --principal *", exitFailed, "no ALLOW ACL has these values")
	s.expect("acl delete --principal * --deny", exitOK, "deleted 1 ACL")
	s.expect("acl list", exitOK, "3 ACLs")
}

func TestACLThatWouldMatchNobodyIsRefused(t *testing.T) {
	s := aclShell(t, t.TempDir(), "User:ANONYMOUS")
	const deny = "acl create --deny --operation read "
	s.expect(deny+"--principal reader,shop --group g", exitFailed, "the name of one principal")
	s.expect(deny+"--principal read* --group g", exitFailed, "only a literal *")
	s.expect(deny+"--principal reader --group a,b", exitFailed, "the name of one group")
	s.expect(deny+"--principal CN=*.shop,O=Shop --group g", exitOK, "created 1 ACL")
	s.expect(deny+"--principal CN=*.shop,O=Shop --group g", exitOK, "created 0 ACLs; 1 existed already")
}

func TestQuotaThatWouldMatchNobodyIsRefused(t *testing.T) {
	s := newApplyShell(t)
	const set = "quota set request_percentage=5 "
	s.expect(set+"--user reader,shop", exitFailed, "the name of one user")
	s.expect(set+"--user read*", exitFailed, "only a literal *")
	s.expect(set+"--user reader --client-id a,b", exitFailed, "the name of one client ID")
	s.expect(set+"--user CN=*.shop,O=Shop", exitOK, "for user=CN=*.shop,O=Shop")

	// Such a name is possible, so a file can confirm it, and its quotas can then be changed and exported.
	const file = "quotas: [{user: 'reader,shop', limits: {request_percentage: 9}}]\n"
	s.apply(file, "", exitFailed, "the name of one user")
	s.apply(file, "--yes", exitOK, "user=reader,shop")
	s.expect(set+"--user reader,shop", exitOK, "for user=reader,shop")
	s.expect("export --only quotas", exitOK, "reader,shop")
}

func TestSinksGroupCannotBeMoved(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	s.expect("group seek moldau-pg-sink-archive --to start --topic "+topic, exitFailed, "only a copy")
}

func TestACLsForGroups(t *testing.T) {
	s := newApplyShell(t, config.GroupsClaimKey+"=groups")
	const read = " --operation read --topic orders"
	s.expect("acl create --principal Group:shop"+read, exitOK, "created 1 ACL")
	s.expect("acl create --principal bob --deny"+read, exitOK, "created 1 ACL")
	s.expect("acl create --principal Group:interns --deny"+read, exitFailed, "moldau: cannot deny Group:interns")
	for args, want := range map[string]string{
		"alice --member-of shop":       "ALLOWED: User:alice READ on topic orders\n  rule: ALLOW Group:shop READ",
		"alice --member-of Group:shop": "ALLOWED",
		"alice --member-of Shop":       "DENIED",
		"alice":                        "note: a member of Group:shop is allowed by: ALLOW Group:shop READ",
		"bob --member-of shop":         "rule: DENY User:bob READ",
		"Group:shop":                   "ALLOWED: Group:shop READ",
		"Group:sales":                  "missing: moldau acl create --principal Group:sales",
	} {
		s.expect("acl explain --principal "+args+read, exitOK, want)
	}

	s.apply(`acls:
- {principal: "*", operations: read, topic: wages}
- {principal: "Group:interns", operations: read, topic: wages, deny: true}
`, "--dry-run", exitFailed, "stdin:3: cannot deny Group:interns")
	s.apply(`acls: [{principal: "Group:ops", operations: alter, cluster: true}]`, "", exitOK)
	s.apply(s.mustRun("", "export"), "--prune acls --scope * --check", exitOK, "no changes")
	// The caller may be a member of ops, so its ACLs are kept. Once it may read topics, so is the denial of
	// bob, who may be a member too.
	const prune = "--prune acls --scope * --dry-run"
	s.apply("acls: []\n", prune, exitOK, "2 to delete", "- acl ALLOW Group:shop", "- acl DENY User:bob")
	s.expect("acl create --principal Group:ops --operation read --topic *", exitOK, "created 1 ACL")
	s.apply("acls: []\n", prune, exitOK, "1 to delete", "- acl ALLOW Group:shop")
}

func TestACLsForGroupsWithoutTheSetting(t *testing.T) {
	s := newApplyShell(t)
	const read = " --operation read --topic orders"
	s.expect("acl create --principal Group:shop"+read, exitOK, config.GroupsClaimKey)
	s.expect("acl create --principal Group:interns --deny"+read, exitOK, "created 1 ACL")
	s.expect("acl create --principal Groups:shop"+read, exitUsage, "Groups:shop")
	s.expect("acl explain --principal alice --member-of shop"+read, exitOK, "DENIED")
	s.expect("acl explain --principal Group:shop"+read, exitOK, config.GroupsClaimKey)
	s.apply(`acls: [{principal: "Group:ops", operations: read, topic: t}]`, "", exitOK, config.GroupsClaimKey)
}

func TestACLCommandsRejectMistakes(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	for args, want := range map[string]string{
		"create --principal a --topic t":                                    "--operation is required",
		"create --principal a --operation read":                             "name a --principal and a resource",
		"create --principal user:a --deny --operation read --topic t":       "write User:a",
		"create --principal group:a --operation read --topic t":             "write Group:a",
		"create --principal Group:* --operation read --topic t":             "no wildcard",
		"create --principal a --operation reed --topic t":                   `unknown operation "reed"`,
		"create --principal a --operation write --group g":                  "none of the operations applies",
		"create --principal a --operation read --topic t*":                  "--topic-prefix without the *",
		"create --principal a --operation read --topic t --host example":    "host names are not resolved",
		"create --principal a --operation read --topic t --host 10.0.0.0/x": "invalid CIDR range",
		"explain --principal a --topic t --host 10.0.0.0/8":                 "is not an IP address",
		"delete --operation read":                                           "name a principal or a resource",
	} {
		s.expect("acl "+args, exitUsage, want)
	}
	s.expect("acl list", exitFailed, "authorizer.class.name="+config.StandardAuthorizer)
	s.expect("acl explain --principal a --topic t", exitOK, "rule: authorizer.class.name is not set")
	aclShell(t, t.TempDir(), "User:root").expect("acl list", exitFailed, "moldau acl explain")
}

func TestBackupCarriesUsersACLsAndQuotas(t *testing.T) {
	s := aclShell(t, t.TempDir(), "User:ANONYMOUS")
	repo := t.TempDir()
	to := filepath.Join(t.TempDir(), "restored")
	for _, topic := range []string{"orders", "hidden"} {
		s.mustRun("", "topic", "create", topic)
		s.mustRun("a\n", "produce", topic)
	}
	s.expect("acl create --principal ANONYMOUS --operation describe,describe-configs,alter --cluster", exitOK, "created")
	s.expect("acl create --principal ANONYMOUS --operation read --topic orders", exitOK, "created")
	s.mustRun("a long password\n", "user", "create", "alice")
	s.expect("quota set --user alice producer_byte_rate=1234", exitOK, "")
	s.mustRun("", "backup", "create", repo)
	s.mustRun("", "backup", "restore", repo, "--to", to)

	restored := aclShell(t, to, "User:root")
	for _, kind := range []string{"acl", "user", "quota"} {
		got := restored.mustRun("", kind, "list", "-o", "json")
		want := s.mustRun("", kind, "list", "-o", "json")
		if got != want || !strings.Contains(got, "{") {
			t.Errorf("%s list prints %s, want %s", kind, got, want)
		}
	}
	restored.expect("topic describe hidden", exitFailed, "not authorized")

	// A backup reads records and credentials, which no permission to describe or read reveals.
	restored.expect("acl create --principal ANONYMOUS --operation describe,read --topic *", exitOK, "created")
	restored.expect("backup create "+repo, exitFailed, "CLUSTER_ACTION")
	restored.expect("acl create --principal ANONYMOUS --operation cluster-action --cluster", exitOK, "created")
	restored.expect("backup create "+repo, exitOK, "2 partitions")
	restored.expect("acl create --principal ANONYMOUS --deny --operation describe --cluster", exitOK, "created")
	restored.expect("backup create "+repo+" --from "+to, exitFailed, "not authorized")
	restored.expect("backup create "+repo, exitFailed, "not authorized")
}
