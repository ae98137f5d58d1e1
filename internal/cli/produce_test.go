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
