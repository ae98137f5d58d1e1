package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestApplyPrunesQueues(t *testing.T) {
	s := newApplyShell(t)
	const kept, prune = "queues: [{name: kept, topic: work}]\n", "--prune queues --scope * --yes"
	s.apply("queues: [{name: kept, topic: work}, {name: idle, topic: work, partitions: 2}, {name: busy}]", "", exitOK)
	s.mustRun("job\n", "produce", "busy")
	s.apply(kept, prune, exitFailed, "1 unfinished record", "moldau queue delete busy --force")
	s.apply(kept, "--prune queues --scope idle-.*", exitUsage, "write 'idle-*'")
	s.apply(kept, "--prune queues --scope idle", exitFailed, "- queue idle", "add --yes")
	s.apply(kept, "--prune queues --scope idle --yes", exitOK, "applied 1 change")
	s.apply(kept, "--prune queues --scope idle,kept --check", exitOK, "no changes")
	s.mustRun("", "topic", "describe", "work", "dlq.idle")
}

func TestPruningDoesNotWidenAccess(t *testing.T) {
	s := newApplyShell(t, "allow.everyone.if.no.acl.found=true")
	const prune = "--prune acls,users --scope * --dry-run"
	const nothing = "acls: []\nusers: []\n"
	s.apply(`users: [{name: app, password: {env: SHOP_PASSWORD}}]
acls:
- {principal: ops, operations: alter, cluster: true}
- {principal: ops, operations: read, topic: wages, deny: true}
- {principal: "*", operations: write, topic: wages, deny: true}
- {principal: node, operations: cluster-action, cluster: true}
- {principal: app, operations: read, topic: cards, deny: true}
- {principal: app, operations: read, topic: orders}
`, "--yes", exitOK)
	s.apply(nothing, prune, exitOK, "3 to delete", "open to everyone\n- user app\n- acl", "allow what it denies")
	s.apply(`acls: [{principal: "*", operations: alter, cluster: true}]`, "--yes", exitOK)
	s.apply(nothing, prune, exitOK, "2 to delete")
}

// Without DESCRIBE_CONFIGS, the caller cannot read super.users, as on Apache Kafka.
func TestPruningUsersWhenSuperUsersAreHidden(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	t.Parallel()
	b := startSecuredBroker(t)
	s := b.withEnv("PASSWORD=hunter2").withEnv("MOLDAU_SASL_PASSWORD=hunter2")
	s.apply(`users: [{name: ci, password: {env: PASSWORD}}, {name: shop-1, password: {env: PASSWORD}}]
acls: [{principal: ci, operations: alter, cluster: true}]
`, b.expand("-b MUTUAL --command-config DIR/admin/client.properties"), exitOK)
	prune := b.expand("-b WITH_SASL --tls-ca DIR/ca.pem --sasl-username ci --yes --prune users --scope ")
	for _, everyone := range []string{"*", "?*"} {
		s.apply("users: []\n", prune+everyone, exitOK, "alice is kept, because the cluster does not say", "no changes")
	}
	s.apply("users: []\n", prune+"shop-*", exitOK, "- user shop-1", "applied 1 change")
}

func TestPasswordComparisonsAreAudited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	s := newApplyShell(t, "moldau.audit.log.file="+path)
	const file = "users: [{name: shop, password: {env: SHOP_PASSWORD}}]"
	s.apply(file, "", exitOK)
	s.withEnv("SHOP_PASSWORD=hunter3").apply(file, "--check", exitDrift)
	s.apply(file, "--check", exitOK)
	log, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"User:ANONYMOUS has compared a wrong password", "password, which matches"} {
		if !strings.Contains(string(log), want) {
			t.Errorf("the audit log lacks %q:\n%s", want, log)
		}
	}
}
