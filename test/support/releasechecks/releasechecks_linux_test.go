package releasechecks

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// fakeMake fails, edits the code or hangs if its first argument is in the variable of that name.
// The process that hangs has a process group of its own, like the background job of .ci/run.
const fakeMake = `#!/bin/bash
echo "output of $*"
case $1 in
"$FAIL") exit 1 ;;
"$EDIT") echo edited >>main.go ;;
"$HANG") set -m; sleep 600 & echo $! >bin/pid.tmp; mv bin/pid.tmp bin/pid; wait ;;
esac
`

type repository struct {
	t   *testing.T
	dir string
}

func newRepository(t *testing.T) repository {
	t.Parallel()
	script, err := os.ReadFile("../../../.ci/release-checks")
	if err != nil {
		t.Fatal(err)
	}
	r := repository{t: t, dir: t.TempDir()}
	r.shell("git init -q && git config user.name test && git config user.email test@example.com")
	for name, content := range map[string]string{
		".ci/release-checks":          string(script),
		".ci/run":                     "#!/bin/sh\nexec make ci\n",
		".gitignore":                  "bin/\n",
		"bin/make":                    fakeMake,
		"bin/id":                      "#!/bin/sh\necho 0\n",
		"main.go":                     "",
		"test/faults/crash/a_test.go": "long.IsOn()",
		"test/faults/short/a_test.go": "",
		"test/guides/tls/a_test.go":   `"docs/tls.md"`,
	} {
		r.shell(`mkdir -p "$(dirname "$1")" && printf %s "$2" >"$1" && chmod +x "$1"`, name, content)
	}
	r.commit("README.md")
	return r
}

func (r repository) command(script string, args ...string) *exec.Cmd {
	cmd := exec.Command("bash", append([]string{"-c", script, "bash"}, args...)...)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=" + filepath.Join(r.dir, "bin") + ":" + os.Getenv("PATH")}
	return cmd
}

func (r repository) shell(script string, args ...string) string {
	r.t.Helper()
	out, err := r.command(script, args...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// commit changes a file, and returns the new commit.
func (r repository) commit(name string) string {
	return r.shell(`mkdir -p "$(dirname "$1")" && echo line >>"$1" && git add . && git commit -qm change &&
		git rev-parse --short=8 HEAD`, name)
}

// output is what the script has printed.
type output struct {
	t    *testing.T
	text string
}

func (r repository) run(script string, wantCode int) output {
	r.t.Helper()
	cmd := r.command(script)
	text, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != wantCode {
		r.t.Fatalf("%s: got %v, want the exit code %d\n%s", script, err, wantCode, text)
	}
	return output{t: r.t, text: string(text)}
}

var eventPattern = regexp.MustCompile(`(?m)^[\d:]+ (\S+) (started|passed|FAILED)`)

func (o output) expectStarted(want ...string) {
	o.t.Helper()
	var got []string
	for _, event := range eventPattern.FindAllStringSubmatch(o.text, -1) {
		if event[2] == "started" {
			got = append(got, event[1])
		}
	}
	if !slices.Equal(got, want) {
		o.t.Errorf("started %v, want %v\n%s", got, want, o.text)
	}
}

// expect looks for a text, whatever the padding of the table.
func (o output) expect(want string) {
	o.t.Helper()
	if !strings.Contains(strings.Join(strings.Fields(o.text), " "), want) {
		o.t.Errorf("the output lacks %q:\n%s", want, o.text)
	}
}

var (
	sideBySide = []string{"endurance", "race", "mutate", "release", "powerloss", "sim", "cross"}
	alone      = []string{
		"ci", "test-nightly", "test-upstream", "chaos", "chaos-secure", "chaos-tiered", "chaos-distance",
		"long/faults/crash", "long/guides/tls", "docs",
	}
)

func TestChecksThatDependOnTimingRunAlone(t *testing.T) {
	out := newRepository(t).run(".ci/release-checks", 0)
	out.expectStarted(slices.Concat(sideBySide, alone)...)
	running := map[string]bool{}
	var most int
	for _, event := range eventPattern.FindAllStringSubmatch(out.text, -1) {
		if event[2] != "started" {
			delete(running, event[1])
			continue
		}
		running[event[1]] = true
		most = max(most, len(running))
		if len(running) > 1 && slices.ContainsFunc(alone, func(name string) bool { return running[name] }) {
			t.Errorf("%v ran side by side", running)
		}
	}
	if most != 2 {
		t.Errorf("up to %d checks ran side by side, want 2", most)
	}
}

func TestOnlyWhatHasNotPassedOnTheCodeIsRepeated(t *testing.T) {
	r := newRepository(t)
	first := r.commit("main.go")
	r.run("FAIL=sim .ci/release-checks", 1).expect("| sim | " + first + " | FAILED | 0:")
	r.run("cat bin/release-checks/sim-*.log", 0).expect("output of sim")
	r.run(".ci/release-checks", 0).expectStarted("sim")
	r.run(".ci/release-checks", 0).expectStarted()

	r.commit("README.md")
	r.commit("docs/chart.svg")
	out := r.run(".ci/release-checks", 0)
	out.expectStarted("long/guides/tls", "docs")
	out.expect("| endurance | " + first + " | passed |")

	r.commit("docs/start/tested.md")
	r.commit("docs/start/endurance.svg")
	r.run(".ci/release-checks", 0).expectStarted("docs")

	fixed := r.commit("main.go")
	out = r.run(".ci/release-checks ci 'chaos-s*'", 0)
	out.expectStarted("ci", "chaos-secure")
	out.expect("| endurance | " + first + " | passed (outdated) |")
	out.expect("| ci | " + fixed + " | passed |")
	r.run(".ci/release-checks ci", 0).expectStarted()
	r.run("FAIL=ci .ci/release-checks --again ci", 1).expect("| ci | " + fixed + " | FAILED |")
	r.run(".ci/release-checks chaso", 2).expect("no check is named chaso")
}

func TestEditsAreNotCreditedToTheCommit(t *testing.T) {
	r := newRepository(t)
	commit := r.commit("main.go")
	r.run("EDIT=sim .ci/release-checks sim", 1).expect("passed while files changed")
	r.run(".ci/release-checks sim", 0).expect("| sim | " + commit + "-dirty | passed |")
	r.run("git checkout -q main.go && .ci/release-checks sim", 0).expectStarted("sim")
}

func TestInterruptionLosesOnlyTheRunningCheck(t *testing.T) {
	r := newRepository(t)
	cmd := r.command("HANG=cross exec .ci/release-checks --jobs 1 sim cross chaos")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Signal(syscall.SIGTERM) }) // it has normally ended
	var pid []byte
	poll.Every(10*time.Millisecond).UntilNoError(t, "the second check runs", func() (err error) {
		pid, err = os.ReadFile(filepath.Join(r.dir, "bin/pid"))
		return err
	})
	r.run(".ci/release-checks", 1).expect("running already")
	r.run(".ci/release-checks --list", 0).expect("| cross | | not run |")

	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil {
		t.Error("the interrupted run has succeeded")
	}
	// A zombie has no command line.
	if line, _ := os.ReadFile(fmt.Sprintf("/proc/%s/cmdline", bytes.TrimSpace(pid))); len(line) > 0 {
		t.Errorf("%q is still running", line)
	}
	r.run(".ci/release-checks sim cross chaos", 0).expectStarted("cross", "chaos")
}
