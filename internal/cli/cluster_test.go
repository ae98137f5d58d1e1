package cli

import (
	"regexp"
	"strings"
	"testing"
)

// The tests with several nodes, and with failures, are in test/cluster.
func TestClusterCommandsOnASingleNode(t *testing.T) {
	s, _ := startBrokerInDir(t, t.TempDir())
	for _, c := range []struct {
		args string
		code int
		want string // a regular expression for stdout or stderr
	}{
		{"info", exitOK, `controller +1\n(?s:.*)health +ok`},
		{"health", exitOK, `^healthy`},
		{"health -o json", exitOK, `"healthy": true`},
		{"quorum", exitOK, `(?m)^1 +leader `},
		{"add-voter 1", exitFailed, `already a voter`},
		{"add-voter 2", exitFailed, `node 2 is not running as an observer`},
		{"add-voter two", exitUsage, `invalid node ID`},
		{"remove-voter 2", exitFailed, `node 2 is not a voter`},
		{"remove-voter 1", exitFailed, `cannot remove voter 1: `},
		{"unregister 1", exitFailed, `broker 1 is running`},
		{"unregister 2", exitFailed, `broker 2 is not registered`},
	} {
		r := s.run("", strings.Fields("cluster "+c.args)...)
		if r.code != c.code || !regexp.MustCompile(c.want).MatchString(r.stdout+r.stderr) {
			t.Errorf("moldau cluster %s: exit code %d, want %d, with %q in\n%s%s", c.args, r.code, c.code, c.want, r.stdout, r.stderr)
		}
	}
}
