package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/testkit/poll"
)

func pipeShell(t *testing.T, topics ...string) shell {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	s.mustRun("", append([]string{"topic", "create", "-p", "1"}, topics...)...)
	return s
}

// expectPipe runs a pipe up to the end of its input.
func (s shell) expectPipe(code int, want string, args ...string) {
	s.t.Helper()
	r := s.run("", append([]string{"pipe", "--until", "end"}, args...)...)
	if r.code != code || !strings.Contains(r.stdout+r.stderr, want) {
		s.t.Errorf("pipe %q: exit code %d, want %d, with %q in\n%s%s", args, r.code, code, want, r.stdout, r.stderr)
	}
}

func (s shell) expectRecords(topic, format, want string) {
	s.t.Helper()
	// The markers of a transaction are written after its commit has returned.
	poll.Every(20*time.Millisecond).UntilNoError(s.t, topic+" has "+want, func() error {
		if got := s.mustRun("", "consume", topic, "--until", "end", "--decode", "-f", format+" "); got != want+" " {
			return fmt.Errorf("it has %s", got)
		}
		return nil
	})
}

func TestPipeStopsAtABadRecordAndContinues(t *testing.T) {
	s := pipeShell(t, "in", "out", "bad")
	s.mustRun(`{"key":"a","timestamp":1000,"value":{"total":9007199254740993,"email":"a@b"},"headers":{"h":"1"}}
		{"key":"b","timestamp":2000,"value":{"total":0}}
		{"key":"a","timestamp":3000,"value":null}
		{"key":"c","timestamp":4000,"value":[{"email":"c@d"}],"headers":{"h":"2"}}
		{"key":"d","timestamp":5000,"value":{"total": 1.50,"email":null}}`, "produce", "in", "--json")
	mask := []string{"mask-orders", "--topics", "in", "--to", "out", "--filter", ".value.total != 0", "--map", "del(.value.email)"}

	s.expectPipe(exitFailed, `"key":"a","value":{"total":9007199254740993}`, append(mask, "--dry-run")...)
	if got := s.mustRun("", "group", "list"); strings.Contains(got, "mask") {
		t.Errorf("the dry run has made a group:\n%s", got)
	}

	s.expectPipe(exitFailed, "record 3 of partition 0 of in: the mapping has failed", mask...)
	const before = `a={"total":9007199254740993}@1000[h=1] a=@3000[]`
	s.awaitOutput("consume out --until end -f %k", "a") // a commit is acknowledged before its marker is written
	s.expectRecords("out", "%k=%v@%T[%h]", before)
	s.expect("pipe status mask-orders", exitFailed, "group seek moldau-pipe-mask-orders --to 4 --topic in:0")

	s.expectPipe(exitOK, "written=1 rejected=1", append(mask, "--rejects", "bad")...)
	s.expectRecords("out", "%k=%v@%T[%h]", before+` d={"total":1.50}@5000[]`)
	s.expectRecords("bad", "%k=%v", `c=[{"email":"c@d"}]`)
	s.expect("consume bad --until end -f %h", exitOK, "moldau.pipe.topic=in,moldau.pipe.partition=0,moldau.pipe.offset=3")
	s.expectOutput("pipe status mask-orders", exitOK, `(?s)finished.*out +in +exactly-once +1 +0 `)
}

func TestPipeRoutesARange(t *testing.T) {
	s := pipeShell(t, "in", "to-1", "to-2", "bad")
	for _, n := range []int{1, 2, 3, 1, 2} {
		s.mustRun(fmt.Sprintf(`{"n":%d}`, n), "produce", "in")
	}
	route := []string{"route", "--topics", "in", "--to", `"to-\(.value.n)"`, "--map", "., .", "--from", "1"}
	s.expectPipe(exitFailed, "the topic <computed> does not exist", route...)
	s.expectPipe(exitOK, "written=2 rejected=1", append(route, "--rejects", "bad", "--until", "4")...)
	s.expectRecords("to-2", "%v", `{"n":2} {"n":2}`)
	s.expectPipe(exitOK, "written=2 rejected=0", route...)
	s.expectRecords("to-1", "%v", `{"n":1} {"n":1}`)

	s.expectPipe(exitUsage, "would read what it writes", "loop", "--topics", "in", "--to", "in")
	s.expectPipe(exitFailed, "its destination in is an input", "loop", "--topics", "in", "--to", `"i" + "n"`)
	s.expectPipe(exitFailed, "the topic absent does not exist", "typo", "--topics", "in", "--to", "absent")
	s.mustRun("", "pipe", "forget", "loop")
	s.mustRun("", "topic", "trim-prefix", "in", "--before", "2", "--yes")
	s.expectPipe(exitFailed, "has lost the records", "loop", "--topics", "in", "--to", "to-1")
}

func TestPipeRefusesOrdinaryMistakes(t *testing.T) {
	s := pipeShell(t, "in", "out")
	s.mustRun(`{"timestamp":"2026-01-05T00:00:00Z","value":{"n":1,"email":"a@b","phone":"1"}}
		{"timestamp":"2026-01-01T00:00:00Z","value":{"n":2,"email":"c@d","phone":"2"}}`, "produce", "in", "--json")
	mask := []string{"mask", "--topics", "in", "--to", "out"}
	s.expectPipe(exitUsage, "did you mean --dry-run", append(mask, "--dryrun")...)
	s.expectPipe(exitFailed, "the record lacks .value.emial", append(mask, "--map", "del(.value.emial)")...)
	s.expectPipe(exitUsage, "--map is empty", append(mask, "--map", "")...)
	s.expectPipe(exitFailed, "are out of order", append(mask, "--until", "@2026-01-02")...)

	mask = append(mask, "--map", "del(.value.email)", "--map", "del(.value.phone)", "--filter", ".value.n > 1", "--filter", "true")
	s.expectPipe(exitOK, "written=1", mask...)
	s.expectRecords("out", "%v", `{"n":2}`)
	s.expectPipe(exitOK, "continuing at the committed offsets", mask...)
	s.expectPipe(exitUsage, "in the future", append(mask, "--until", "@2200-01-01")...)
	s.mustRun("", "group", "seek", "moldau-pipe-mask", "--to", "start")
}

func TestPipeCopiesARecordThatFitsOnlyCompressed(t *testing.T) {
	s := pipeShell(t, "in", "out", "bad")
	large := `{"text":"` + strings.Repeat("lorem ipsum ", 200_000) + `"`
	s.mustRun("{\"a\":1}\n"+large+",\"a\":1}\n"+large+"}\n{\"a\":1}\n", "produce", "in", "-z", "zstd", "--max-message-bytes", "4000000")
	s.expectPipe(exitOK, "written=3 rejected=1", "p", "--topics", "in", "--to", "out", "--rejects", "bad", "--map", "del(.value.a)")
}

func TestPipeEndsWhereItCannotContinue(t *testing.T) {
	s := pipeShell(t, "in", "out")
	s.expectPipe(exitUsage, "takes no pattern", "p", "--topics", "in*", "--to", "out")
	s.mustRun("a\n", "produce", "in")
	s.expectPipe(exitOK, "written=1", "p", "--topics", "in", "--to", "out", "-z", "lz4")
	s.mustRun("b\nc\n", "produce", "in")
	s.mustRun("", "topic", "trim-prefix", "in", "--before", "3", "--yes")
	s.expectPipe(exitFailed, "has lost the records", "p", "--topics", "in", "--to", "out")
}

func avroOfStrings(fields ...string) string {
	for i, name := range fields {
		fields[i] = fmt.Sprintf(`{"name":%q,"type":"string"}`, name)
	}
	return `{"type":"record","name":"R","fields":[` + strings.Join(fields, ",") + "]}"
}

func TestPipeWritesWithTheSchemaOfTheDestination(t *testing.T) {
	s := pipeShell(t, "in", "own", "same", "plain")
	s.mustRun(avroOfStrings("id", "email"), "schema", "register", "in-value", "-", "--type", "avro")
	s.mustRun(avroOfStrings("id"), "schema", "register", "own-value", "-", "--type", "avro")
	s.mustRun(`{"id":"1","email":"a@b"}`, "produce", "in", "--value-schema", "latest")

	s.expectPipe(exitFailed, `no field "email"`, "own", "--topics", "in", "--to", "own")
	s.expectPipe(exitOK, "written=1", "own", "--topics", "in", "--to", "own", "--map", "del(.value.email)")
	s.expectRecords("own", "%v{hex}", "00000000020231")
	s.expectPipe(exitFailed, "register one for same-value, or add --plain", "same", "--topics", "in", "--to", "same", "--map", "del(.value.email)")
	s.expectPipe(exitOK, "written=1", "same", "--topics", "in", "--to", "same", "--map", `.value.email = "*"`)
	s.expectRecords("same", "%v{hex}", "00000000010231022a")
	s.expectPipe(exitOK, "written=1", "plain", "--topics", "in", "--to", "plain", "--plain")
	s.expectRecords("plain", "%v{quote}", `"{\"id\":\"1\",\"email\":\"a@b\"}"`)

	// In another cluster, the ID 1 means another schema.
	other := pipeShell(t, "in")
	other.mustRun(avroOfStrings("x"), "schema", "register", "other-value", "-", "--type", "avro")
	s.mustRun("", "context", "set", "other", "-b", command.Environ(other.env).Get("MOLDAU_BOOTSTRAP"))
	s.mustRun("", "context", "set", "self", "-b", command.Environ(s.env).Get("MOLDAU_BOOTSTRAP"))
	s.expectPipe(exitFailed, "the cluster that the pipe reads from", "copy", "--topics", "in", "--to-context", "self")
	s.expectPipe(exitFailed, "means another schema", "copy", "--topics", "in", "--to-context", "other")
	other.mustRun(avroOfStrings("id", "email"), "schema", "register", "in-value", "-", "--type", "avro")
	s.expectPipe(exitOK, "at-least-once", "copy", "--topics", "in", "--to-context", "other")
	other.expectRecords("in", "%v{hex}", "0000000002023106614062")
}
