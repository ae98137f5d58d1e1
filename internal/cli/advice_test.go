package cli

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/cli/command"
)

func TestWithConnectionFlags(t *testing.T) {
	for _, c := range []struct{ flags, message, want string }{
		{
			message: "see: moldau cluster health",
			want:    "see: moldau cluster health",
		},
		{
			flags:   "-b a:1,b:2 --timeout 1s",
			message: "moldau: run 'moldau apply', or moldau topic describe t",
			want:    "moldau: run 'moldau -b a:1,b:2 apply', or moldau -b a:1,b:2 topic describe t",
		},
		{
			flags:   "--context prod --tls --command-config a;b",
			message: "moldau topic list",
			want:    "moldau --context prod --command-config 'a;b' --tls topic list",
		},
		{
			flags:   "-b a:1",
			message: "moldau dev, moldau config docs, moldau log verify, moldau context list, moldau is up",
			want:    "moldau dev, moldau config docs, moldau log verify, moldau context list, moldau is up",
		},
	} {
		if got := withFlags(t, c.flags).AddFlagsToSuggestions(c.message); got != c.want {
			t.Errorf("with %q: got %q, want %q", c.flags, got, c.want)
		}
	}
	got := withFlags(t, "--registry http://alice:secret@host").AddFlagsToSuggestions("moldau schema list")
	if strings.Contains(got, "secret") || !strings.Contains(got, "@host") {
		t.Errorf("with a password in the registry's URL: got %q", got)
	}
}

func withFlags(t *testing.T, flags string) *command.CLI {
	c := new(command.CLI)
	if err := newRoot(c).ParseFlags(strings.Fields(flags)); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestHintReachesTheSameCluster(t *testing.T) {
	withDev(t, func(ready devReady) {
		s := newShell(t)
		r := s.run("", "topic", "describe", "missing", "-b", ready.Bootstrap[0])
		_, suggested, found := strings.Cut(r.stderr, "with: moldau ")
		if !found {
			t.Fatalf("no command is suggested: %s", r.stderr)
		}
		s.mustRun("", "topic", "create", "present", "-b", ready.Bootstrap[0])
		if output := s.mustRun("", strings.Fields(suggested)...); !strings.Contains(output, "present") {
			t.Errorf("moldau %s lists %s", suggested, output)
		}
	}, "--brokers", "1")
}
