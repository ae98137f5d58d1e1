package cli

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestProduceEndsAfterAFailureWithoutFurtherInput(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-c", "max.message.bytes=100")
	idle, w := io.Pipe()
	defer w.Close()
	stdin := io.MultiReader(strings.NewReader(strings.Repeat("x", 200)+"\n"), idle)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	code := Run(ctx, "", []string{"produce", topic}, s.env, stdin, io.Discard, io.Discard)
	if code != exitFailed || ctx.Err() != nil {
		t.Errorf("exit code %d, context error %v", code, ctx.Err())
	}
}

func TestProduceFollowsThePartitionerOfTheTopic(t *testing.T) {
	s, topic := brokerShell(t)
	murmur2 := kgo.StickyKeyPartitioner(nil).ForTopic(topic)
	for first, partitionOf := range map[string]func(key []byte) int{
		"auto":  func(key []byte) int { return murmur2.Partition(&kgo.Record{Key: key}, 4) },
		"crc32": func(key []byte) int { return int(crc32.ChecksumIEEE(key) % 4) },
	} {
		name := topic + first
		s.mustRun("", "topic", "create", name, "-p", "4")
		s.mustRun("a:\nb:\nc:\nd:\ne:\n", "produce", name, "-K", ":", "--partitioner", first)
		s.mustRun("f:\ng:\nh:\ni:\nj:\n", "produce", name, "-K", ":")
		got := s.mustRun("", "consume", name, "--until", "end", "-f", "%k=%p ")
		for _, key := range []byte("abcdefghij") {
			if want := fmt.Sprintf("%c=%d", key, partitionOf([]byte{key})); !strings.Contains(got, want) {
				t.Errorf("after --partitioner %s, %q lacks %s", first, got, want)
			}
		}
	}
}

func TestProduceImportsCSVAndContinues(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	const file = "Sales\n\nid;city;at\n1;Köln;04.03.2021 10:00\n2;Graz;x\n3;Linz;05.03.2021\n4;Wien;\n"
	flags := []string{"produce", topic, "--csv", "--key-from", ".value.id", "--timestamp-from", ".value.at"}
	if r := s.run(file, flags...); !strings.Contains(r.stderr, "<stdin>:4: ") || !strings.Contains(r.stderr, "--zone") {
		t.Errorf("without a zone: %s", r.stderr)
	}
	flags = append(flags, "--zone", "Europe/Vienna")
	r := s.run(file, append(flags, "--dry-run")...)
	for _, want := range []string{"<stdin>:5: ", "<stdin>:7: ", "2 valid records", `"timestamp":"2021-03-04T09:00:00.000Z"`} {
		if r.code != exitFailed || !strings.Contains(r.stdout+r.stderr, want) {
			t.Errorf("the dry run lacks %s: %+v", want, r)
		}
	}
	if r := s.run(file, flags...); !strings.Contains(r.stderr, "without a hole or a duplicate, repeat the command with --skip 1") {
		t.Errorf("at the bad row: %s", r.stderr)
	}
	if r := s.run(file, append(flags, "--skip", "2")...); !strings.Contains(r.stderr, "--skip 3") {
		t.Errorf("after the bad row: %s", r.stderr)
	}
	got := s.mustRun("", "consume", topic, "--until", "end", "-f", `%k %d %v\n`)
	want := `1 2021-03-04T09:00:00.000Z {"id":"1","city":"Köln","at":"04.03.2021 10:00"}` + "\n" +
		`3 2021-03-04T23:00:00.000Z {"id":"3","city":"Linz","at":"05.03.2021"}` + "\n"
	if got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func TestProduceJoinsFieldsToAKey(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	const file = "a,b\n1,23\n"
	if r := s.run(file, "produce", topic, "--csv", "--key-from", ".value.a + .value.b"); !strings.Contains(r.stderr, "+ adds numbers") {
		t.Errorf("a sum as the key: %+v", r)
	}
	s.mustRun(file, "produce", topic, "--csv", "--key-from", `"\(.value.a)-\(.value.b)"`)
	if got := s.mustRun("", "consume", topic, "--until", "end", "-f", "%k"); got != "1-23" {
		t.Errorf("the key is %q", got)
	}
}

func TestProduceStopsAtTheRecordThatTheBrokerWouldReject(t *testing.T) {
	s, topic := brokerShell(t)
	future := time.Now().Add(2 * time.Hour).UnixMilli()
	for name, bad := range map[string]string{
		"future": fmt.Sprintf(`{"key":"k","timestamp":%d}`, future),
		"no-key": `{"value":1}`,
		"large":  fmt.Sprintf(`{"key":"k","value":%q}`, strings.Repeat("x", 3000)),
	} {
		s.mustRun("", "topic", "create", topic+name, "-p", "3", "-c", "cleanup.policy=compact", "-c", "max.message.bytes=2000")
		var good strings.Builder
		for i := range 500 {
			fmt.Fprintf(&good, `{"key":"k%d","value":1}`+"\n", i)
		}
		r := s.run(good.String()+bad+"\n"+good.String(), "produce", topic+name, "--json")
		if !strings.Contains(r.stderr, "<stdin>:501: ") || !strings.Contains(r.stderr, "--skip 500") {
			t.Errorf("%s: %s", name, r.stderr)
		}
		if got := strings.Count(s.mustRun("", "consume", topic+name, "--until", "end"), "\n"); got != 500 {
			t.Errorf("%s: the topic has %d records", name, got)
		}
	}
}
