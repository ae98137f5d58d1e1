package cli

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/testkit/jsongen"
)

func TestPipeShowsAMaskedValueNowhere(t *testing.T) {
	s := pipeShell(t, "out", "bad")
	r := rand.New(rand.NewPCG(13, 8))
	var seen strings.Builder
	for i := range 5 {
		name := fmt.Sprint("in", i)
		s.mustRun("", "topic", "create", "-p", "1", name)
		mask := jsongen.NewMask(r)
		var input strings.Builder
		for range 40 {
			record := mask.Record(r)
			headers := map[string]string{record.HeaderName: record.Header}
			line, _ := json.Marshal(map[string]any{"key": record.Key, "value": record.Value, "headers": headers})
			fmt.Fprintf(&input, "%s\n", line)
		}
		s.mustRun(input.String(), "produce", name, "--json")
		pipe := []string{"pipe", name, "--topics", name, "--to", "out", "--map", mask.Expression, "--until", "end"}
		for _, args := range [][]string{pipe, {"pipe", "status", "-o", "json"}, append(pipe, "--rejects", "bad")} {
			result := s.run("", args...)
			seen.WriteString(result.stdout + result.stderr)
		}
	}
	output := s.mustRun("", "consume", "out", "--until", "end", "--isolation", "read_uncommitted", "-f", "%k %v %h\n")
	if text := seen.String() + output; strings.Contains(text, jsongen.PlainValue) {
		t.Errorf("the plain value is in:\n%s", text)
	}
	if n := strings.Count(output, "\n"); n < 40 || !strings.Contains(seen.String(), "the mapping has failed") {
		t.Errorf("%d records have passed, and the pipes have said:\n%s", n, &seen)
	}
}

func TestPipeReadsExpressionsAndSecretsFromFiles(t *testing.T) {
	s := pipeShell(t, "in", "out")
	s.mustRun(`{"card":"41 11","text":"The quick brown fox jumps over the lazy dog"}`, "produce", "in")
	file := func(content string) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	mapping := "\ufeff# Cards\r\n" + `.value.card |= gsub("\\d"; "*")` + "\r\n| .value.text |= hmac($salt)[:8]\r\n"
	mask := []string{"mask", "--topics", "in", "--to", "out", "--map", "@" + file(mapping)}
	s.expectPipe(exitUsage, "there is no secret salt", mask...)
	s.expectPipe(exitUsage, "the variable UNSET is not set", append(mask, "--secret-env", "salt=UNSET")...)
	s.expectPipe(exitUsage, "--filter is empty", append(mask, "--filter", "@"+file("\n"))...)
	s.expectPipe(exitOK, "written=1", append(mask, "--secret-file", "salt="+file("key\r\n"))...)
	s.expectRecords("out", "%v", `{"card":"** **","text":"f7bc83f4"}`)
}

func TestPipeShowsNoComputedName(t *testing.T) {
	s := pipeShell(t, "in", "bad")
	s.mustRun(`{"card":"4111-1111-1111"}`, "produce", "in")
	pipe := []string{"pipe", "p", "--topics", "in", "--to", ".value.card", "--until", "end"}
	for _, args := range [][]string{
		append(pipe, "--dry-run"),
		pipe,
		{"pipe", "status", "p"},
	} {
		r := s.run("", args...)
		if text := r.stdout + r.stderr; strings.Contains(text, "4111-") || !strings.Contains(text, "<computed> does not exist") {
			t.Errorf("%q: %+v", args, r)
		}
	}
	s.mustRun("", append(pipe, "--rejects", "bad")...)
	s.awaitOutput("consume bad --until end -f %h", "the topic <computed> does not exist")
}
