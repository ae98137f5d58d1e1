package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
)

// The exit codes, on which scripts rely.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
	exitDrift  = 3
)

// shell runs command lines in process with an isolated environment.
type shell struct {
	t   *testing.T
	env []string
}

func newShell(t *testing.T, env ...string) shell {
	return shell{t, append([]string{"MOLDAU_CONFIG_DIR=" + t.TempDir()}, env...)}
}

// result is the exit code and output of a command line.
type result struct {
	code           int
	stdout, stderr string
}

func (s shell) run(stdin string, args ...string) result {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	code := Run(s.t.Context(), "", args, s.env, strings.NewReader(stdin), &stdout, &stderr)
	return result{code, stdout.String(), stderr.String()}
}

// mustRun runs a command line that must succeed and returns its standard output.
func (s shell) mustRun(stdin string, args ...string) string {
	s.t.Helper()
	r := s.run(stdin, args...)
	if r.code != exitOK {
		s.t.Fatalf("moldau %s: exit code %d\n%s%s", strings.Join(args, " "), r.code, r.stdout, r.stderr)
	}
	return r.stdout
}

// deadAddress refuses connections: nothing listens on loopback port 1.
const deadAddress = "127.0.0.1:1"

func TestExitCodesAndMessages(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+deadAddress)
	for _, c := range []struct {
		args string
		code int
		want string // in stdout or stderr
	}{
		{"", exitOK, "Operate a cluster:"},
		{"--help", exitOK, "Examples:"},
		{"topic", exitOK, "Available Commands"},
		{"version", exitOK, "platform"},
		{"topc", exitUsage, "Did you mean this?"},
		{"topic lst", exitUsage, "did you mean list?"},
		{"topic frobnicate", exitUsage, `unknown command "frobnicate"`},
		{"topic create", exitUsage, "missing argument: expected NAME..."},
		{"cluster info extra", exitUsage, `unexpected argument "extra"`},
		{"topic lst --internal", exitUsage, "did you mean list?"},
		{"user rm alice", exitUsage, "did you mean delete?"},
		{"topic list --interval 1s", exitUsage, "applies only to --watch"},
		{"topic list --timeout 5", exitUsage, "5 needs a unit"},
		{"topic list --watch orders-*", exitUsage, "add --regex"},
		{"topic delete a,b", exitUsage, "separate several names with spaces"},
		{"topic delete -r *-old", exitUsage, "write '.*-old'"},
		{"topic delete -r a)|(b", exitUsage, "invalid pattern"},
		{"topic delete t --all-configs", exitUsage, "--all-configs belongs to: moldau topic describe"},
		{"topic move t -p 0", exitUsage, "specify --leader or --log-dir or --replicas"},
		{"topic move t -p 0 --log-dir /d", exitUsage, "--broker and --log-dir are needed together"},
		{"topic move t -p 0 --replicas 1,1", exitUsage, "names a broker twice"},
		{"group delete g --topic=", exitUsage, "--topic is empty"},
		{"security issue none node-4 --hosts=", exitUsage, "--hosts is empty"},
		{"group seek g --to end --topic=", exitUsage, "--topic is empty"},
		{"topic create t -c retention.ms=7days", exitUsage, "or a duration such as"},
		{"config set topic t retention.bytes=1G", exitUsage, "or a size such as"},
		{"topic list -b PLAINTEXT://" + deadAddress, exitFailed, "cannot connect to " + deadAddress},
		{"cluster elect -p 0", exitUsage, "--partition needs a topic"},
		{"cluster reassignments --cancel --watch", exitUsage, "cannot be combined"},
		{"debug profile trace --duration 1d", exitUsage, "at most 10s"},
		{"topic list --nope", exitUsage, "unknown flag: --nope"},
		{"topic list -o yaml", exitUsage, "must be one of text, json"},
		{"--version", exitOK, "moldau "},
		{"help topic create", exitOK, "Create topics"},
		{"help frob", exitUsage, `unknown command "frob"`},
		{"completion tcsh", exitUsage, `unknown command "tcsh"`},
		{"completion bash", exitOK, "bash completion"},
		{"demo --lines 0", exitUsage, "--lines must be at least 1"},
		{"serve -b 127.0.0.1:19092", exitUsage, "--bootstrap-server is not supported"},
		{"log verify . --timeout 1s", exitUsage, "--timeout is not supported"},
		{"topic list --timeout 0", exitUsage, "--timeout must be greater than 0"},
		{"context list", exitOK, "no contexts"},
		{"topic create t -p x", exitUsage, "\"x\" for \"-p, --partitions\" flag: must be an integer\n"},
		{"topic create t -r 70000", exitUsage, "flag: value out of range\n"},
		{"topic list --watch=maybe", exitUsage, "flag: must be true or false\n"},
		{"topic list --bootstrap-server=", exitUsage, "--bootstrap-server is empty"},
		{"topic list -b a:1,", exitUsage, "empty broker address"},
		{"consume --help", exitOK, `(default "%v\n")`},
		{"consume t --max -1", exitUsage, "--max must be at least 0"},
		{"consume t -o json -f %v", exitUsage, "mutually exclusive"},
		{"topic create t -c novalue", exitUsage, "not of the form key=value"},
		{"topic create a/b", exitFailed, "a character other than"},
		{"topic alter __consumer_offsets -p 60 --dry-run", exitFailed, "cannot add partitions"},
		{"topic alter t", exitUsage, "nothing to alter"},
		{"config set topic t", exitUsage, "nothing to set"},
		{"config set nothing t a=b", exitUsage, "unknown resource type"},
		{"config describe topic", exitUsage, "missing topic name"},
		{"config docs retenton.ms", exitFailed, "moldau config docs retention.ms"},
		{"config docs retention.ms", exitOK, "604800000"},
		{"config docs retention", exitOK, "log.retention.hours"},
		{"group list --type shared", exitUsage, `"shared" is not one of classic, consumer`},
		{"group list --state Empty,Stabel", exitUsage, `"Stabel" is not one of Empty, Stable`},
		{"queue create q --delay -1s", exitUsage, "--delay must be 0, or between 1ms and"},
		{"queue redrive q --max 0", exitUsage, "--max must be at least 1"},
		{"queue redrive q --rate NaN", exitUsage, "--rate must be at least 0"},
		{"queue work q cat", exitUsage, "expected NAME -- COMMAND"},
		{"queue work q --reject-status 127 -- cat", exitUsage, "not 126 or 127"},
		{"txn list --state ongoin", exitUsage, `"ongoin" is not one of Empty, Ongoing`},
		{"txn list --state ongoing", exitFailed, "cannot connect to " + deadAddress},
		{"config docs", exitOK, "| `log.dirs` |"},
		{"consume t --from noon", exitUsage, "invalid position"},
		{"consume t --until noon", exitUsage, "invalid position"},
		{"consume t -f %q", exitUsage, "unknown verb %q"},
		{"consume t -p x", exitUsage, "invalid partition"},
		{"produce t --json --key k", exitUsage, "--json and --key cannot be combined"},
		{"produce t -H x", exitUsage, "not of the form name=value"},
		{"produce t -z rar", exitUsage, "must be one of none, gzip"},
		{"bench produce --clients 0", exitUsage, "--clients must be at least 1"},
		{"bench produce --duration 0", exitUsage, "specify --records or --duration"},
		{"bench e2e --rate 0", exitUsage, "--rate must be more than 0"},
		{"bench e2e --size 4", exitUsage, "--size must be at least 24"},
		{"backup create", exitUsage, "expected REPO"},
		{"backup create x --throttle -1", exitUsage, "must not be negative"},
		{"backup create x --throttle 50", exitUsage, "needs a unit, such as 50MB"},
		{"cluster balance --throttle 50000000", exitUsage, "needs a unit, such as 50MB"},
		{"cluster balance --throttle 50MB/s --yes", exitFailed, "connection refused"},
		{"cluster balance --throttle 0", exitFailed, "connection refused"},
		{"mirror create m --topics orders*", exitUsage, "'orders.*'"},
		{"mirror alter m --exclude-groups *-tmp,a*", exitUsage, "'.*-tmp|a.*'"},
		{`mirror create m --topics a\d*|b{1,2}[a*,]*\pL*(c)*.*`, exitFailed, "connection refused"},
		{"backup restore x --to y --copy --topics a,b", exitUsage, "'a|b'"},
		{"dev --mirror x --mirror-topics *", exitUsage, "'.*'"},
		{"topic delete --regex orders-*", exitUsage, "'orders-.*'"},
		{"pg sink s --topics orders-.*|audit", exitUsage, "'orders-*,audit'"},
		{"pg sink s --topics .*", exitUsage, "'*'"},
		{"topic restore t", exitUsage, "did you mean undelete?"},
		{"queue send q", exitUsage, "moldau produce"},
		{"schema show s", exitUsage, "did you mean describe?"},
		{"backup create " + t.TempDir(), exitFailed, "cannot connect to " + deadAddress},
		{"backup restore x", exitUsage, "--to is required"},
		{"backup restore testdata/none --to x", exitFailed, "testdata/none"},
		{"backup list testdata/none", exitFailed, "testdata/none"},
		{"backup verify .", exitFailed, "contains no complete backup"},
		{"topic list", exitFailed, "cannot connect to " + deadAddress},
		{"produce t", exitFailed, "connection refused"},
		{"consume t", exitFailed, "moldau serve"},
		{"cluster info -b nonsense:port", exitUsage, "host:port"},
		{"cluster info --context nowhere", exitFailed, `context "nowhere" does not exist`},
	} {
		r := s.run("", strings.Fields(c.args)...)
		if r.code != c.code || !strings.Contains(r.stdout+r.stderr, c.want) {
			t.Errorf("moldau %s: exit code %d, want %d, with %q in\n%s%s",
				c.args, r.code, c.code, c.want, r.stdout, r.stderr)
		}
		if c.code == exitUsage && !strings.Contains(r.stderr, "--help' for usage") {
			t.Errorf("moldau %s: no reference to --help in %q", c.args, r.stderr)
		}
		if c.code == exitOK && r.stderr != "" {
			t.Errorf("moldau %s: wrote %q to standard error", c.args, r.stderr)
		}
	}
}

func TestEveryCommandHasAnExample(t *testing.T) {
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		if cmd.Example == "" || cmd.Short == "" {
			t.Errorf("%s has no example, or no short description", cmd.CommandPath())
		}
		for _, text := range strings.Split(cmd.Example, "\n") {
			if !strings.Contains(text, "moldau ") || !strings.HasPrefix(text, "  ") {
				t.Errorf("%s: example %q must be a moldau command line indented by two spaces", cmd.CommandPath(), text)
			}
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newRoot(&command.CLI{}))
}

func TestHelpHidesClientFlagsForLocalCommands(t *testing.T) {
	for args, want := range map[string]bool{
		"serve":           false,
		"log verify":      false,
		"config docs":     false,
		"config describe": true,
		"topic list":      true,
	} {
		got := newShell(t).mustRun("", append(strings.Fields(args), "--help")...)
		if strings.Contains(got, "--bootstrap-server") != want || !strings.Contains(got, "--output") {
			t.Errorf("moldau %s --help:\n%s", args, got)
		}
	}
}

func TestExamplesUseValidCommandsAndFlags(t *testing.T) {
	var visit func(root, cmd *cobra.Command)
	visit = func(root, cmd *cobra.Command) {
		for _, text := range strings.Split(cmd.Example, "\n") {
			for _, part := range strings.Split(text, "|") {
				words := strings.Fields(strings.NewReplacer("'", "", `\n`, "").Replace(strings.Split(part, " > ")[0]))
				if len(words) == 0 || words[0] != "moldau" {
					continue
				}
				target, rest, err := root.Find(words[1:])
				if err != nil || (target.HasAvailableSubCommands() && command.TakesOnlySubcommands(target) && len(rest) > 0) {
					t.Errorf("%s: example %q uses an unknown command: %v", cmd.CommandPath(), part, err)
					continue
				}
				for _, word := range rest {
					if word == "--" { // another program's arguments follow
						break
					}
					name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
					if strings.HasPrefix(word, "--") && target.Flag(name) == nil {
						t.Errorf("%s: example %q uses the unknown flag %s", cmd.CommandPath(), part, word)
					}
				}
			}
		}
		for _, sub := range cmd.Commands() {
			visit(root, sub)
		}
	}
	root := newRoot(&command.CLI{})
	visit(root, root)
}

func TestContexts(t *testing.T) {
	s := newShell(t)
	if got := s.mustRun("", "context", "list", "-o", "json"); got != "[]\n" {
		t.Errorf("initial context list: %s", got)
	}
	s.mustRun("", "context", "set", "dev", "-b", "127.0.0.1:2,kafka")
	s.mustRun("", "context", "set", "prod", "-b", "127.0.0.1:3")
	got := s.mustRun("", "context", "list")
	want := "NAME  CURRENT  BOOTSTRAP\ndev   *        127.0.0.1:2,kafka:9092\nprod           127.0.0.1:3\n"
	if got != want {
		t.Errorf("two contexts, the first current:\n%s\nwant\n%s", got, want)
	}
	s.mustRun("", "context", "use", "prod")
	if r := s.run("", "topic", "list"); r.code != exitFailed || !strings.Contains(r.stderr, "127.0.0.1:3") {
		t.Errorf("the current context was ignored: %s", r.stderr)
	}
	r := s.run("", "context", "use", "staging")
	if r.code != exitFailed || !strings.Contains(r.stderr, `context "staging" does not exist`) {
		t.Errorf("use of an absent context: %d %s", r.code, r.stderr)
	}
	if r := s.run("", "context", "set", "x"); r.code != exitUsage {
		t.Errorf("a context without brokers: exit code %d", r.code)
	}
	s.mustRun("", "context", "delete", "prod")
	if got := s.mustRun("", "context", "list"); strings.Contains(got, "prod") || strings.Contains(got, "*") {
		t.Errorf("after deleting the current context: %s", got)
	}
}

func TestMalformedContextFileIsNotOverwritten(t *testing.T) {
	s := newShell(t)
	_, dir, _ := strings.Cut(s.env[0], "=")
	path := filepath.Join(dir, "contexts.json")
	if err := os.WriteFile(path, []byte("{broken"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := s.run("", "context", "set", "dev", "-b", "h:1"); r.code != exitFailed || !strings.Contains(r.stderr, path) {
		t.Errorf("exit code %d: %s", r.code, r.stderr)
	}
	if data, err := os.ReadFile(path); err != nil || string(data) != "{broken" {
		t.Errorf("the file was changed: %q, %v", data, err)
	}
}

func TestVersionAsJSON(t *testing.T) {
	var v struct{ Version, Go string }
	err := json.Unmarshal([]byte(newShell(t).mustRun("", "version", "-o", "json")), &v)
	if err != nil || v.Version == "" || v.Go == "" {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestInterruptedConsumeExitsWithZero(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	var stdout, stderr bytes.Buffer
	code := Run(ctx, "", []string{"consume", "t", "-b", deadAddress}, newShell(t).env, nil, &stdout, &stderr)
	if code != exitOK {
		t.Errorf("exit code %d: %s", code, stderr.String())
	}
}

func TestFormatBytes(t *testing.T) {
	for n, want := range map[float64]string{
		0:       "0 B",
		1023:    "1023 B",
		1024:    "1.0 KiB",
		1536:    "1.5 KiB",
		3 << 30: "3.0 GiB",
	} {
		if got := command.FormatBytes(n); got != want {
			t.Errorf("formatBytes(%v) = %q, want %q", n, got, want)
		}
	}
}

func TestContextFileWithNull(t *testing.T) {
	s := newShell(t)
	_, dir, _ := strings.Cut(s.env[0], "=")
	if err := os.WriteFile(filepath.Join(dir, "contexts.json"), []byte(`{"contexts": null}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "context", "set", "dev", "-b", "h:1")
}

func TestUpdateOfTheOnlyContextDoesNotSelectIt(t *testing.T) {
	s := newShell(t)
	s.mustRun("", "context", "set", "prod", "-b", "h:1")
	s.mustRun("", "context", "use", "-")
	s.mustRun("", "context", "set", "prod", "-b", "h:2")
	if got := s.mustRun("", "context", "list"); strings.Contains(got, "*") {
		t.Errorf("the context is current again:\n%s", got)
	}
}

func TestFailedConnectionNamesTheCurrentContext(t *testing.T) {
	properties := filepath.Join(t.TempDir(), "client.properties")
	if err := os.WriteFile(properties, []byte("bootstrap.servers=127.0.0.1:1,127.0.0.1:2"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newShell(t)
	s.mustRun("", "context", "set", "admin", "--command-config", properties)
	expect := func() {
		t.Helper()
		got := s.run("", "topic", "list").stderr
		if strings.Count(got, `context is "admin"`) != 1 || !strings.Contains(got, "moldau context use -\n") ||
			strings.Contains(got, "moldau dev") {
			t.Errorf("the error is:\n%s", got)
		}
	}
	expect()
	if err := os.Remove(properties); err != nil {
		t.Fatal(err)
	}
	expect()
}

// By itself, pflag prints --watch[=true|false].
func TestHelpShowsBooleanFlagsWithoutAValue(t *testing.T) {
	if help := newShell(t).mustRun("", "topic", "list", "--help"); !strings.Contains(help, "--watch ") {
		t.Errorf("the help is:\n%s", help)
	}
}
