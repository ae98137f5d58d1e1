package cli

import (
	"strings"
	"testing"
)

func TestPipeNameKeepsItsRoutes(t *testing.T) {
	s := pipeShell(t, "in", "a", "b", "a-1")
	s.mustRun("1\n", "produce", "in")
	expect := func(code int, want string, flags ...string) {
		t.Helper()
		s.expectPipe(code, want, append([]string{"p", "--topics", "in"}, flags...)...)
	}
	expect(exitOK, "written=1", "--to", `if .value > 0 then "a" else "a-\(.value)" end`)
	expect(exitOK, "written=0", "--to", `if .value > 5 then "a" elif .key then "b" else "a-" + .value end`)
	const refusal = `belongs to a pipe that writes to a, a-\(.value), b`
	expect(exitFailed, refusal, "--to", `if .value > 5 then "a" elif .key then "b" else "a-\(.key)" end`)
	expect(exitFailed, refusal, "--map", `.topic = "b"`)
	s.expect("pipe status p", exitOK, "finished")

	expect(exitUsage, "must differ from --to", "--map", `.topic = "b"`, "--rejects", "b")
	s.expectPipe(exitFailed, "the topic of --rejects", "q", "--topics", "in", "--to", `"a-\(.value)"`, "--rejects", "a-1")
	if got := s.mustRun("", "consume", "a-1", "--until", "end"); got != "" {
		t.Errorf("the rejects have %s", got)
	}
}

func TestPipeNameKeepsItsDefinition(t *testing.T) {
	s := pipeShell(t, "in", "more", "out", "other")
	s.mustRun("0\n1\n2\n3\n4\n5\n6\n7\n", "produce", "in")
	s.mustRun("old\n", "produce", "more")
	expect := func(code int, want, flags string) {
		t.Helper()
		s.expectPipe(code, want, strings.Fields("p --topics in --to out "+flags)...)
	}
	expect(exitOK, "written=2", "--from 1 --until 3")
	expect(exitOK, "written=0", "--from 1 --until 3")
	expect(exitFailed, "has started with --from 1", "--from 5 --until 6")
	expect(exitFailed, "is already past --until 2", "--from 1 --until 2")
	expect(exitFailed, "belongs to a pipe that writes to out", "--to other")
	expect(exitFailed, "belongs to a pipe that writes to out", "--to other --dry-run")
	expect(exitOK, "written=1", `--until 4 --map .value+="secret"`)
	s.expectOutput("pipe status p", exitOK, `(?s)finished.*--map '.value \+= "…"'.*Digest:? +[0-9a-f]{12}\n`)
	s.expectOutput("group describe moldau-pipe-p.finished", exitOK, `in +0 +4 `)

	// Without its definition, it is like a pipe of an earlier release.
	s.mustRun("", "pipe", "forget", "p")
	expect(exitFailed, "has offsets outside this range", "--from 6 --until 7")
	expect(exitOK, "written=1", "--from 1 --until 5 --to other")
	s.expect("group delete moldau-pipe-p --yes", exitFailed, "writes all its records again")
	s.mustRun("", "group", "delete", "moldau-pipe-p", "--yes", "--allow-breaking", "p")
	expect(exitOK, "written=1", "--from 6 --until 7")
	s.awaitOutput("consume out --until end -f %v", "123secret6")

	s.mustRun("", "topic", "delete", "in", "--yes")
	s.mustRun("", "topic", "create", "in", "-p", "1")
	s.mustRun("new\n", "produce", "in")
	expect(exitFailed, "the topic in was deleted and created again", "--from 6")
	s.mustRun("", "group", "seek", "moldau-pipe-p", "--to", "start", "--topic", "in")
	expect(exitOK, "written=1", "--from 6")
	expect(exitOK, "written=1", "--topics more")
}
