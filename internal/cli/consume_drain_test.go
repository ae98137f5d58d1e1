package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestGroupConsumeDoesNotCommitPastUntil(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	s, name := brokerShell(t)
	s.mustRun("", "topic", "create", name, "-p", "2") // partition 1 stays empty
	drain := func(flags, want, committed string) {
		t.Helper()
		got := s.mustRun("", append([]string{"consume", name, "--group", name}, strings.Fields(flags)...)...)
		offsets := strings.TrimPrefix(strings.TrimSpace(s.run("", "group", "offsets", name).stdout), name+",0,")
		if got != want || offsets != committed {
			t.Errorf("%s: printed %q and committed %q, want %q and %q", flags, got, offsets, want, committed)
		}
	}
	drain("--until end", "", "")
	s.mustRun("a\nb\nc\nd\n", "produce", name, "-p", "0")
	drain("--from end --until end", "", "")
	drain("--from -3 --until +2", "b\n", "2")
	drain("--until end --max 1", "c\n", "3")
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		if err := s.beginTransaction(name, "e", 0).EndTransaction(t.Context(), end); err != nil {
			t.Fatal(err)
		}
	}
	s.beginTransaction(name, "open", 0)
	drain("--until end", "d\ne\n", "5")
	drain("--until end", "", "5")
	drain("--until end --isolation read_uncommitted", "e\nopen\n", "9")
}

func TestGroupConsumeDrainsOnlyAssignedPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	for name, c := range map[string]struct {
		other            kgo.GroupBalancer
		partitions, want string
	}{
		"none":  {kgo.CooperativeStickyBalancer(), "1", ""},
		"eager": {kgo.RangeBalancer(), "2", "a\n"},
		"half":  {kgo.CooperativeStickyBalancer(), "2", "a\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := brokerShell(t)
			s.mustRun("", "topic", "create", topic, "-p", c.partitions)
			s.mustRun("a", "produce", topic, "-p", "0")
			if c.partitions == "2" {
				s.mustRun("a", "produce", topic, "-p", "1")
			}
			other, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")),
				kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic),
				kgo.Balancers(c.other), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(100*time.Millisecond))
			if err != nil {
				t.Fatal(err)
			}
			defer other.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := other.PollFetches(ctx).Err(); err != nil {
				t.Fatal(err)
			}
			if got := s.mustRun("", "consume", topic, "--group", topic, "--until", "end"); got != c.want {
				t.Errorf("printed %q, want %q", got, c.want)
			}
		})
	}
}
