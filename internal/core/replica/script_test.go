package replica

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/moldau/moldau"
)

// TestScripts runs the data-driven tests in testdata; -rewrite updates their expected output. The
// input of a "run" directive is a list of these commands:
//
//	become-leader KEY=VALUE…  keys: epoch, replicas, isr, min, durable, end, synced, hw
//	append END, flush END     append to or flush the leader's log
//	fetch BROKER OFFSET       record a follower fetch
//	reconfigure KEY=VALUE…    update replicas, isr, min or durable within the epoch
//	wait DURATION             advance the clock
//	lagging DURATION          print the followers that have lagged for that long
//	enough-in-sync            print whether an acks=all append is allowed
//
// Each block prints the high watermark, followed by "+" if the last command advanced it.
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := scriptState{now: time.Unix(1000, 0)}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "run" {
				d.Fatalf(t, "unknown directive %q", d.Cmd)
			}
			var out strings.Builder
			for command := range strings.SplitSeq(d.Input, "\n") {
				out.WriteString(s.run(t, command))
			}
			fmt.Fprintf(&out, "high watermark %d%s\n", s.leader.HighWatermark(), map[bool]string{true: " +"}[s.out.Advanced])
			return out.String()
		})
	})
}

// scriptState is the leader that a script operates on.
type scriptState struct {
	leader *Leader
	cfg    Config
	now    time.Time
	out    Output
}

func (s *scriptState) run(t *testing.T, command string) string {
	t.Helper()
	words := strings.Fields(command)
	arg := func(i int) int64 {
		n, err := strconv.ParseInt(words[i], 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		return n
	}
	duration := func() time.Duration {
		d, err := time.ParseDuration(words[1])
		if err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		return d
	}
	s.out = Output{}
	switch words[0] {
	case "become-leader":
		s.cfg = Config{Self: 1, Epoch: 1, MinInSync: 1, Began: s.now}
		at := s.configure(t, words[1:])
		s.leader = NewLeader(s.cfg, at["end"], at["synced"], at["hw"])
	case "reconfigure":
		s.configure(t, words[1:])
		s.out = s.leader.Reconfigured(s.cfg)
	case "append":
		s.out = s.leader.Appended(moldau.Offset(arg(1)))
	case "flush":
		s.out = s.leader.Flushed(moldau.Offset(arg(1)))
	case "fetch":
		s.out = s.leader.Fetched(moldau.BrokerID(arg(1)), moldau.Offset(arg(2)), s.now)
	case "wait":
		s.now = s.now.Add(duration())
	case "lagging":
		return fmt.Sprintf("lagging %v\n", s.leader.Lagging(s.now.Add(-duration())))
	case "enough-in-sync":
		return fmt.Sprintf("enough in sync: %v\n", s.leader.EnoughInSync())
	default:
		t.Fatalf("unknown command %q", command)
	}
	return ""
}

// configure applies KEY=VALUE arguments to the config and returns the ones that are offsets.
func (s *scriptState) configure(t *testing.T, words []string) map[string]moldau.Offset {
	t.Helper()
	offsets := make(map[string]moldau.Offset)
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		var numbers []int
		for text := range strings.SplitSeq(value, ",") {
			n, err := strconv.Atoi(text)
			if err != nil && key != "durable" {
				t.Fatalf("%s: %v", word, err)
			}
			numbers = append(numbers, n)
		}
		switch key {
		case "epoch":
			s.cfg.Epoch = moldau.LeaderEpoch(numbers[0])
		case "replicas":
			s.cfg.Replicas = brokers(numbers)
		case "isr":
			s.cfg.InSync = brokers(numbers)
		case "min":
			s.cfg.MinInSync = numbers[0]
		case "durable":
			s.cfg.Durable = value == "true"
		case "end", "synced", "hw":
			offsets[key] = moldau.Offset(numbers[0])
		default:
			t.Fatalf("unknown word %q", word)
		}
	}
	return offsets
}

func brokers(numbers []int) []moldau.BrokerID {
	var ids []moldau.BrokerID
	for _, n := range numbers {
		ids = append(ids, moldau.BrokerID(n))
	}
	return slices.Clip(ids)
}
