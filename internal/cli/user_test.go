package cli

import (
	"strings"
	"testing"
)

// commandStep is a command line, its exit code, and a part of its output with whitespace collapsed.
type commandStep struct {
	line string
	code int
	want string
}

func (s shell) runSteps(stdin string, steps ...commandStep) {
	s.t.Helper()
	for _, step := range steps {
		r := s.run(stdin, strings.Fields(step.line)...)
		out := strings.Join(strings.Fields(r.stdout+r.stderr), " ")
		if r.code != step.code || !strings.Contains(out, step.want) {
			s.t.Errorf("moldau %s: exit code %d and output %q, want %d and %q",
				step.line, r.code, out, step.code, step.want)
		}
	}
}

func TestUserCommands(t *testing.T) {
	newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t)).runSteps("secret\n", []commandStep{
		{"user list", exitOK, "no users"},
		{"user create alice", exitOK, "created user alice"},
		{"user create alice", exitFailed, "already exists"},
		{"user create bob --generate --mechanism SCRAM-SHA-512 --iterations 8192 -o json", exitOK, `"password":`},
		{"user create carol --iterations 1", exitUsage, "between 4096 and 16384"},
		{"user set-password bob", exitOK, "changed"},
		{"user set-password carol", exitFailed, "does not exist"},
		{"user list", exitOK, "alice SCRAM-SHA-256 4096 alice SCRAM-SHA-512 4096 bob SCRAM-SHA-512 8192"},
		{"user set-password alice --mechanism SCRAM-SHA-256", exitOK, "changed"},
		{"user list", exitOK, "alice SCRAM-SHA-256 4096 bob"},
		{"user delete alice carol bob", exitFailed, "carol does not exist"},
		{"user list -o json", exitOK, "[]"},
	}...)
}

func TestQuotaCommands(t *testing.T) {
	newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t)).runSteps("", []commandStep{
		{"quota set --user alice producer_byte_rate=1.5MiB request_percentage=50", exitOK, "for user=alice"},
		{"quota set --user alice --default-client-id consumer_byte_rate=1000", exitOK,
			"user=alice, client-id=<default>"},
		{"quota set --ip 2001:DB8:0::1 connection_creation_rate=5", exitOK, "set"},
		{"quota set producer_byte_rate=1", exitUsage, "select clients"},
		{"quota set --user alice request_percentage=1kB", exitUsage, "invalid quota"},
		{"quota set --user alice produce_rate=1", exitFailed, "use producer_byte_rate"},
		{"quota set --user alice producer_byte_rate=0", exitFailed, "greater than 0"},
		{"quota list --user alice", exitOK, "user=alice producer_byte_rate 1572864"},
		{"quota list --ip 2001:db8::1 -o json", exitOK, "connection_creation_rate"},
		{"quota delete --user alice consumer_byte_rate", exitFailed, "has no quota consumer_byte_rate"},
		{"quota delete --user alice", exitOK, "deleted producer_byte_rate, request_percentage"},
		{"quota list --user alice", exitOK, "VALUE user=alice, client-id=<default> consumer_byte_rate 1000"},
	}...)
}
