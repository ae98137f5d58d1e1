package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/internal/cli/command"
)

func TestProduceAndConsumeWithSchemas(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	c := &command.CLI{Env: s.env, Timeout: command.ProbeTimeout}
	config, err := c.RegistryConfig(t.Context(), nil /* client */)
	if err != nil {
		t.Fatal(err)
	}
	registry, err := sr.NewClient(sr.URLs(config.URLs...))
	if err != nil {
		t.Fatal(err)
	}
	_, err = registry.CreateSchema(t.Context(), "t-value", sr.Schema{Schema: `{"type":"record","name":"Order","fields":[
		{"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}`})
	if err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "topic", "create", "t", "exact", "decoded", "-p", "1")
	s.mustRun("1:{\"total\":5}\n2:{\"total\":270.07}\n3:{\"total\":300}\n",
		"produce", "t", "-K", ":", "--key-format", "int64", "--value-schema", "latest")
	consume := func(topic string, flags ...string) []string {
		return append([]string{"consume", topic, "--until", "end"}, flags...)
	}
	for want, args := range map[string][]string{
		"{\"total\":5.00}\n":               consume("t", "-n", "1"),
		"\x00\x00\x00\x00\x01\x04\x01\xf4": consume("t", "-n", "1", "-f", "%v"),
		"2 8 0000000000000002": consume("t", "-n", "1", "-d", "-f", "%k %K %k{hex}", "--filter",
			".value.total > 9"),
		"{\"total\":300.00}\n": consume("t", "--search", `"total": 300`),
		"{\"total\":270.07}\n": consume("t", "-g", "g", "-n", "1", "--filter", ".key >= 2"),
	} {
		if got := s.mustRun("", args...); got != want {
			t.Errorf("%q printed %q, want %q", args, got, want)
		}
	}

	// Without the registry, a filter fails rather than skip and commit the last record.
	r := s.run("", consume("t", "-g", "g", "--filter", ".value.total > 9", "--registry", "http://"+deadAddress)...)
	if r.code != exitFailed || !strings.Contains(r.stderr, "--registry") {
		t.Errorf("without the registry: %+v", r)
	}
	if got := s.mustRun("", consume("t", "-g", "g")...); got != "{\"total\":300.00}\n" {
		t.Errorf("the group continues with %q", got)
	}

	// So it does for an unknown schema, and for data that does not fit its schema.
	for topic, value := range map[string]string{"unknown": "\x00\x00\x00\x00\x63x", "unfit": "\x00\x00\x00\x00\x01x"} {
		s.mustRun("", "topic", "create", topic, "-p", "1")
		s.mustRun(value+"\n", "produce", topic)
		if r := s.run("", consume(topic, "-g", topic, "--filter", ".value.total > 9")...); r.code != exitFailed {
			t.Errorf("%s: %+v", topic, r)
		}
		if got := s.mustRun("", consume(topic, "-g", topic, "-f", "%v")...); got != value {
			t.Errorf("%s: the group continues with %q", topic, got)
		}
	}

	s.mustRun(s.mustRun("", consume("t", "-o", "json")...), "produce", "exact", "--json")
	s.mustRun(s.mustRun("", consume("t", "-o", "json", "-d")...), "produce", "decoded", "--json")
	want := s.mustRun("", consume("t", "-f", "%k %v %T")...)
	for _, topic := range []string{"exact", "decoded"} {
		if got := s.mustRun("", consume(topic, "-f", "%k %v %T")...); got != want {
			t.Errorf("the %s copy is %q, want %q", topic, got, want)
		}
	}
	r = s.run(`{"total":0.001}`, "produce", "t", "--value-schema", "t-value@1")
	if r.code != exitFailed || !strings.Contains(r.stderr, "field .total") {
		t.Errorf("a value that would be rounded: %+v", r)
	}
}

func TestCopyToMorePartitions(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "50")
	const line = `{"key":"k","partition":0}`
	if r := s.run(line, "produce", topic, "--json"); r.code != exitOK || !strings.Contains(r.stderr, "-p -1") {
		t.Errorf("no warning: %+v", r)
	}
	s.mustRun(line, "produce", topic, "--json", "-p", "-1")
	s.mustRun("v", "produce", topic, "-k", "k")
	partitions := strings.Fields(s.mustRun("", "consume", topic, "--until", "end", "-f", "%p "))
	slices.Sort(partitions)
	if len(partitions) != 3 || partitions[1] == "0" || partitions[1] != partitions[2] {
		t.Errorf("the records are in the partitions %v", partitions)
	}
}

func TestValuesWithoutASchemaID(t *testing.T) {
	s := newSchemaShell(t)
	s.mustRun("", "topic", "create", "proto", "avro", "copy")
	s.expect(`syntax = "proto3"; message A { int32 a = 1; } message B { int32 b = 1; }`,
		"register proto-value - --type protobuf", exitOK)
	s.expect(avroRecord("R", `{"name":"n","type":"int"},{"name":"s","type":"string"}`), "register other -", exitOK)
	s.mustRun("0807\n", "produce", "proto", "--value-format", "hex")
	s.mustRun("{\n  \"a\": 8\n}\n", "produce", "proto", "--value-schema", "latest")
	s.mustRun("000861626364\n", "produce", "avro", "--value-format", "hex") // looks as if it had an ID
	consume := func(args string) string { return s.mustRun("", strings.Fields("consume --until end "+args)...) }
	s.mustRun(consume("proto --value-message B -o json -n 1"), "produce", "copy", "--json")
	for args, want := range map[string]string{
		"proto --value-schema latest": `{"a":7} {"a":8}`,
		"proto --value-format bare":   `{"a":7} {"a":8}`,
		"proto --value-message B":     `{"b":7} {"a":8}`,
		"avro --value-schema other@1": `{"n":0,"s":"abcd"}`,
		"copy --value-format hex":     "0807",
	} {
		if got := strings.Join(strings.Fields(consume(args)), " "); got != want {
			t.Errorf("consume %s printed %s, want %s", args, got, want)
		}
	}
	if r := s.run("", "consume", "proto", "-n", "1", "--value-schema", "typo"); r.code != exitFailed || r.stdout != "" {
		t.Errorf("with an unknown subject: %+v", r)
	}
}

func TestConsumeARangeOfTimes(t *testing.T) {
	s, topic := brokerShell(t)
	start := time.Now().Add(-3 * time.Hour).UnixMilli()
	from, until := start+100_000, start+200_000
	for name, c := range map[string]struct {
		disorder int64 // in seconds
		warns    bool
	}{
		"slight": {disorder: 60},
		"severe": {disorder: 500, warns: true},
	} {
		var input, want strings.Builder
		for i := range int64(3000) {
			millis := start + 1000*(i-i*37%c.disorder)
			if i == 120 {
				millis = start + 2*time.Hour.Milliseconds() // a wrong clock
			}
			fmt.Fprintf(&input, `{"key":"k","timestamp":%d,"value":%d}`+"\n", millis, i)
			if from <= millis && millis < until {
				fmt.Fprintln(&want, i)
			}
		}
		s.mustRun("", "topic", "create", topic+name)
		s.mustRun(input.String(), "produce", topic+name, "--json")
		args := []string{"consume", topic + name, "--from", fmt.Sprint("@", from), "--until", fmt.Sprint("@", until)}
		if r := s.run("", args...); r.stdout != want.String() || strings.Contains(r.stderr, "out of order") != c.warns {
			t.Errorf("%s: got %q and %q, want %q", name, r.stdout, r.stderr, &want)
		}
		if got := s.mustRun("", append(args, "--key", "k", "--latest")...); !strings.HasSuffix(want.String(), "\n"+got) {
			t.Errorf("%s: the latest record is %s", name, got)
		}
	}
}
