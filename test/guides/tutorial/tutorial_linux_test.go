package tutorial

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
)

func TestDocuments(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles programs and kills brokers")
	}
	root, err := process.ModuleRoot()
	if err != nil {
		t.Fatal(err)
	}
	downloadModules(t, root)
	environment := readerEnvironment(t, root)

	t.Run("quick start", func(t *testing.T) {
		quickStart := section(readFile(t, root, "README.md"), "Quick start")
		follow(t, startShell(t, root, environment), parseSteps(t, quickStart))
	})
	t.Run("tutorial", func(t *testing.T) {
		follow(t, startShell(t, root, environment), parseSteps(t, readFile(t, root, "docs/start/tutorial.md")))
	})
	t.Run("undo a mistake", func(t *testing.T) {
		sh := startShell(t, root, environment)
		sh.mustRun(`go install ./cmd/moldau && export PATH="$GOBIN:$PATH" MOLDAU_LOG_DIRS=~/undo-data && cd`)
		sh.mustRun(mountEmptyDisk)
		follow(t, sh, parseSteps(t, readFile(t, root, "docs/operate/undo/undelete.md")))
	})
	t.Run("pipeline", func(t *testing.T) {
		sh := startShell(t, root, environment)
		sh.mustRun(`go install ./cmd/moldau && export PATH="$GOBIN:$PATH" && cd`)
		sh.mustRun(startPostgres)
		follow(t, sh, parseSteps(t, readFile(t, root, "docs/develop/records/pipeline.md")))
	})
	t.Run("everyday changes", func(t *testing.T) {
		sh := startShell(t, root, environment)
		sh.mustRun(`go install ./cmd/moldau && export PATH="$GOBIN:$PATH" MOLDAU_LOG_DIRS=~/changes-data && cd`)
		sh.mustRun(mountEmptyDisk)
		follow(t, sh, parseSteps(t, readFile(t, root, "docs/operate/everyday-changes.md")))
	})
}

// mountEmptyDisk gives the broker a file system of its own. On a disk with less than a fifth free, as
// the machine's may be, it would keep no deleted records.
const mountEmptyDisk = `mkdir "$MOLDAU_LOG_DIRS" && mount -t tmpfs -o size=2g tmpfs "$MOLDAU_LOG_DIRS"`

// startPostgres runs Debian's server as a user other than root, which it refuses.
const startPostgres = `programs=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1) && nobody='unshare --map-user=65534 --map-group=65534'
$nobody $programs/initdb --username=postgres --auth=trust --no-sync --encoding=UTF8 --no-locale ~/postgres
$nobody $programs/pg_ctl start -D ~/postgres -l ~/postgres.log -o '-c wal_level=logical -c fsync=off -c unix_socket_directories='`

// section returns the text below a second-level heading.
func section(markdown, heading string) string {
	_, text, _ := strings.Cut(markdown, "\n## "+heading+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// downloadModules fills the module cache, because the shell has no network. The reader runs go mod
// tidy, which needs more modules than a build, so this runs it on a copy of go.mod.
func downloadModules(t *testing.T, root string) {
	dir := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(readFile(t, root, name)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	runGo(t, root, "mod", "tidy", "-modfile", filepath.Join(dir, "go.mod"))
}

// readerEnvironment returns the variables of a new user who shares only Go's caches and settings with
// the real one.
func readerEnvironment(t *testing.T, root string) []string {
	home := t.TempDir()
	environment := process.Environment()
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOENV"} {
		environment = append(environment, name+"="+runGo(t, root, "env", name))
	}
	return append(environment,
		"HOME="+home,
		"XDG_CONFIG_HOME="+filepath.Join(home, ".config"),
		"TMPDIR="+t.TempDir(),
		"GOPATH="+filepath.Join(home, "go"),
		"GOBIN="+filepath.Join(home, "go", "bin"),
		"MOLDAU_LOG_DIRS="+filepath.Join(home, "moldau-data"), // instead of the one in the clone
		"GOPROXY=off",
		"GONOSUMDB=*",
		"GIT_CONFIG_COUNT=1", // go install asks git for the version, but the clone may have another owner
		"GIT_CONFIG_KEY_0=safe.directory",
		"GIT_CONFIG_VALUE_0=*",
		"LC_ALL=C",
	)
}

func follow(t *testing.T, sh *shell, steps []step) {
	defer func() {
		if t.Failed() {
			logs, _ := sh.run("tail -n 30 *.log")
			t.Log(logs)
		}
	}()
	for _, s := range steps {
		began := time.Now()
		switch {
		case s.fileName != "":
			sh.mustRun(fmt.Sprintf("cat >%s <<'END OF FILE'\n%sEND OF FILE\n", s.fileName, s.text))
		case s.isBackground:
			// The reader waits for the first line of output, which must not be that of an earlier document.
			sh.mustRun("rm -f ~/terminal.log")
			sh.mustRun(fmt.Sprintf("{\n%s} >~/terminal.log &\nuntil [ -s ~/terminal.log ]; do\n"+
				"kill -0 $! || break; sleep 0.1\ndone", s.text))
		case s.isRepeated:
			schedule := poll.Every(200 * time.Millisecond).For(time.Minute)
			schedule.UntilNoError(t, "the output is as shown", func() error { return runCommands(sh, s) })
		default:
			sh.check(runCommands(sh, s))
		}
		firstLine, _, _ := strings.Cut(s.text, "\n")
		t.Logf("%4.1f s  %s", time.Since(began).Seconds(), firstLine)
	}
}

// runCommands runs the commands of a step once, and compares the result with the document.
func runCommands(sh *shell, s step) error {
	printed, succeeded := sh.run(s.text)
	if succeeded == s.mustFail {
		return fmt.Errorf("success is %t for:\n%s\nThe commands printed:\n%s", succeeded, s.text, printed)
	}
	if s.output != "" && !matchesOutput(s.output, printed) {
		return fmt.Errorf("wrong output of:\n%s\nThe commands printed:\n%s\nThe document shows:\n%s",
			s.text, printed, s.output)
	}
	return nil
}

func runGo(t *testing.T, dir string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	command := exec.Command("go", args...)
	command.Dir = dir
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", command, err, output, &stderr)
	}
	return strings.TrimSpace(string(output))
}

func readFile(t *testing.T, root, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
