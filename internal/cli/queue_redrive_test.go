package cli

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// bury produces lines to the topic of a queue, and makes them dead letters. The queue must have none.
func (s queueShell) bury(queue, lines string) {
	s.t.Helper()
	n := strings.Count(lines, "\n")
	s.mustRun(lines, "produce", queue)
	s.settle(queue, queue, n, kgo.AckReject)
	s.awaitCounts(queue, fmt.Sprintf("dead=%d", n))
}

// redrives runs a redrive, and compares its result without the number of records read.
func (s queueShell) redrives(args string, want queue.RedriveResult) {
	s.t.Helper()
	got := decodeJSON[queue.RedriveResult](s.t, s.do("queue redrive -o json "+args))
	got.Read = 0
	if got != want {
		s.t.Errorf("redrive %s: %+v, want %+v", args, got, want)
	}
}

func (s queueShell) receives(queue, topic, want string) {
	s.t.Helper()
	if got := values(s.settle(queue, topic, len(strings.Fields(want)), kgo.AckAccept)); got != want {
		s.t.Errorf("queue %s received %q, want %q", queue, got, want)
	}
}

func (s queueShell) readAll(topic string) string {
	s.t.Helper()
	return s.do("consume --from start --until end -o json " + topic)
}

func TestRedriveTakesOnlyItsOwnDeadLettersOnce(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.do("queue create audit --topic jobs --dead-letter-topic dlq.jobs --use-existing")
	s.bury("jobs", "a\nb\nc\n")
	duplicates := s.readAll("dlq.jobs")
	s.mustRun("not a dead letter\n", "produce", "dlq.jobs")
	s.settle("audit", "jobs", 2, kgo.AckAccept)
	s.settle("audit", "jobs", 1, kgo.AckReject)
	s.awaitCounts("audit", "dead=1")
	s.mustRun(duplicates, "produce", "dlq.jobs", "--json", "--acks", "1") // without a producer ID, like a broker
	poll.Until(t, "the duplicates are readable", func() bool { return strings.Count(s.readAll("dlq.jobs"), "\n") == 8 })
	s.awaitCounts("jobs", "dead=3")

	s.redrives("jobs --dry-run", queue.RedriveResult{Redriven: 3, Duplicates: 3, DryRun: true})
	s.awaitCounts("jobs", "dead=3")
	s.redrives("jobs --max 1", queue.RedriveResult{Redriven: 1, Duplicates: 3, Remaining: 2})
	s.receives("jobs", "jobs", "a")
	s.redrives("jobs", queue.RedriveResult{Redriven: 2})
	s.awaitCounts("jobs", "ready=2")
	s.receives("jobs", "jobs", "b c")
	s.redrives("jobs", queue.RedriveResult{})
	s.awaitCounts("jobs", "")
	s.awaitCounts("audit", "dead=1")
}

// The position must outlive offsets.retention.minutes, or accepted records would count as dead again.
func TestRedrivePositionDoesNotExpire(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.bury("jobs", "a\n")
	s.do("queue redrive jobs")
	consumer := s.client(kgo.ConsumeTopics(ident.OffsetsTopic))
	for {
		for r := range consumer.PollFetches(t.Context()).RecordsAll() {
			var commit kmsg.OffsetCommitValue
			if !strings.Contains(string(r.Key), "dlq.jobs") || commit.ReadFrom(r.Value) != nil {
				continue
			}
			if expiry := time.UnixMilli(commit.ExpireTimestamp); time.Until(expiry) < 50*365*24*time.Hour {
				t.Errorf("the position expires at %v", expiry)
			}
			return
		}
	}
}

func TestRedriveEndsAlthoughRecordsDieAgain(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.bury("jobs", strings.Repeat("x\n", 10))
	consumer := s.consumer("jobs", "jobs", 10)
	ctx, cancel := context.WithCancel(t.Context())
	var rejecting sync.WaitGroup
	defer rejecting.Wait()
	defer cancel()
	rejecting.Go(func() {
		for ctx.Err() == nil {
			consumer.PollFetches(ctx)
			consumer.MarkAcks(kgo.AckReject)
		}
	})
	start := time.Now()
	s.redrives("jobs --rate 20", queue.RedriveResult{Redriven: 10})
	if elapsed := time.Since(start); elapsed < 400*time.Millisecond {
		t.Errorf("10 records at 20 per second took %v", elapsed)
	}
	s.awaitCounts("jobs", "dead=10")
}

func TestRedriveContinuesAfterInterruptionAndFailover(t *testing.T) {
	s := newQueueShell(t, 3)
	s.do("queue create jobs -r 3")
	s.bury("jobs", "a\nb\nc\nd\n")
	ctx, interrupt := context.WithCancel(t.Context())
	wait := s.start(ctx, "queue", "redrive", "jobs", "--rate", "0.001")
	s.awaitCounts("jobs", "ready=1 dead=3")
	interrupt()
	if r := wait(); r.code != exitFailed || !strings.Contains(r.stdout, "remaining: 3") {
		t.Errorf("interrupted: %+v", r)
	}
	// A process that is killed before it has saved its position leaves this state.
	s.do("group seek jobs.moldau-redrive --to start")
	s.redrives("jobs --max 2", queue.RedriveResult{Redriven: 2, Remaining: 2})
	leader, err := s.cluster.Leader("jobs", 0)
	if err == nil {
		err = s.cluster.Kill(leader)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.awaitCounts("jobs", "ready=2 dead=2")
	s.redrives("jobs", queue.RedriveResult{Redriven: 2})
	s.receives("jobs", "jobs", "a b c d")
	s.awaitCounts("jobs", "")
}

// start runs a command line until ctx ends. The returned function waits for its result.
func (s queueShell) start(ctx context.Context, args ...string) (wait func() result) {
	var stdout, stderr strings.Builder
	code := make(chan int, 1)
	go func() { code <- Run(ctx, "", args, s.env, nil, &stdout, &stderr) }()
	wait = sync.OnceValue(func() result { return result{<-code, stdout.String(), stderr.String()} })
	s.t.Cleanup(func() { wait() })
	return wait
}

func TestRedriveWaitsForConsumers(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.do("config set group jobs moldau.queue.member.max.records=1000")
	const limit, more = 2000, 50
	s.bury("jobs", strings.Repeat("x\n", limit+more))
	s.refuses("queue redrive jobs --rate 0 --batch 500 --wait 0", "takes no more redriven records")
	s.awaitCounts("jobs", fmt.Sprintf("ready=%d dead=%d", limit, more))
	wait := s.start(t.Context(), "queue", "redrive", "jobs")
	s.settle("jobs", "jobs", limit+more, kgo.AckAccept)
	if r := wait(); r.code != exitOK {
		t.Errorf("with a consumer: %+v", r)
	}
	s.awaitCounts("jobs", "")
}

func TestRedriveOfGoneOriginals(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	// Its own headers name another record, and there are more of them than the console reads.
	headers := `[{"key":"__dlq.errors.topic","value":"other"}` + strings.Repeat(`,{"key":"h","value":null}`, 1100) + "]"
	s.mustRun(`{"key":"k","value":"a","headers":`+headers+"}\n", "produce", "jobs", "--json")
	s.mustRun("b\n", "produce", "jobs")
	original := s.settle("jobs", "jobs", 2, kgo.AckReject)[0]
	s.awaitCounts("jobs", "dead=2")
	s.do("topic trim-prefix jobs --before 1")
	s.refuses("queue redrive jobs", "offset 0 of jobs-0 has been removed")
	s.redrives("jobs --dry-run", queue.RedriveResult{Refused: 1, Blocked: 1, DryRun: true})
	s.redrives("jobs --republish", queue.RedriveResult{Redriven: 1, Republished: 1})
	got := s.settle("jobs", "jobs", 2, kgo.AckReject)
	if values(got) != "b a" || string(got[1].Key) != "k" || !reflect.DeepEqual(got[1].Headers, original.Headers) {
		t.Errorf("received %q, with the key %q and %d headers", values(got), got[1].Key, len(got[1].Headers))
	}
	s.awaitCounts("jobs", "dead=2")

	s.do("topic delete jobs")
	s.do("queue create jobs")
	s.mustRun("x\ny\nz\n", "produce", "jobs")
	s.receives("jobs", "jobs", "x y z")
	s.refuses("queue redrive jobs", "deleted and created again")
	s.redrives("jobs --republish --max 1", queue.RedriveResult{Republished: 1, Remaining: 1})
	s.redrives("jobs --allow-missing", queue.RedriveResult{Skipped: 1})
	s.receives("jobs", "jobs", "b")
	s.awaitCounts("jobs", "")
}

func TestRedriveDoesNotTrustACopiedDeadLetter(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.bury("jobs", "a\n")
	copied := s.readAll("dlq.jobs")
	s.redrives("jobs", queue.RedriveResult{Redriven: 1})
	s.receives("jobs", "jobs", "a")
	s.mustRun(copied, "produce", "dlq.jobs", "--json")
	s.refuses("queue redrive jobs", "a client has written")
	s.refuses("queue redrive jobs --republish", "is never republished")
	s.redrives("jobs --republish --dry-run", queue.RedriveResult{Refused: 1, DryRun: true})
	s.redrives("jobs --republish --allow-missing", queue.RedriveResult{Skipped: 1})
	s.awaitCounts("jobs", "")

	// A record that only has the headers of a dead letter does not replace it.
	s.bury("jobs", "b\n")
	letters := strings.Split(strings.TrimSpace(s.readAll("dlq.jobs")), "\n")
	derived := strings.Replace(letters[len(letters)-1], `"b"`, `"derived"`, 1)
	s.mustRun(derived+"\n", "produce", "dlq.jobs", "--json")
	if listed := s.do("queue dead-letters jobs"); strings.Contains(listed, "derived") {
		t.Errorf("the client's record is listed as the dead letter:\n%s", listed)
	}
	s.redrives("jobs", queue.RedriveResult{Redriven: 1, Duplicates: 1})
	s.receives("jobs", "jobs", "b")
}

func TestRedriveChecksWhatDeadLettersClaim(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.do("topic create payments")
	s.mustRun("a\n", "produce", "jobs")
	accepted := s.settle("jobs", "jobs", 1, kgo.AckAccept)[0]
	id, err := ident.ParseUUID(decodeJSON[[]admin.TopicDescription](t, s.do("topic describe jobs -o json"))[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	producer := s.client()
	for want, change := range map[string]func(*dlq.Origin){
		"now holds another record":   func(o *dlq.Origin) { o.Timestamp-- },
		"has no topic ID":            func(o *dlq.Origin) { o.TopicID = ident.TopicID{} },
		"offset 7 of jobs-0":         func(o *dlq.Origin) { o.Offset = 7 },
		"offset 0 of jobs-9":         func(o *dlq.Origin) { o.Partition = 9 },
		"the queue does not consume": func(o *dlq.Origin) { o.Topic = "payments" },
	} {
		origin := dlq.Origin{
			Topic:     "jobs",
			TopicID:   id,
			Group:     "jobs",
			IsCopy:    true,
			Timestamp: moldau.Timestamp(accepted.Timestamp.UnixMilli()),
		}
		change(&origin)
		letter := &kgo.Record{Topic: "dlq.jobs"}
		for _, h := range origin.AppendHeaders(nil) {
			letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
		}
		if err := producer.ProduceSync(t.Context(), letter).FirstErr(); err != nil {
			t.Fatal(err)
		}
		s.refuses("queue redrive jobs", want)
		if origin.Topic != "jobs" {
			s.refuses("queue redrive jobs --republish", "cannot be republished")
		}
		s.redrives("jobs --allow-missing", queue.RedriveResult{Skipped: 1})
	}
	s.awaitCounts("jobs", "")
}

func TestRedriveStartsOverInARecreatedDeadLetterTopic(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.bury("jobs", "a\n")
	s.do("queue redrive jobs")
	s.receives("jobs", "jobs", "a")
	s.do("topic delete dlq.jobs")
	s.do("queue create jobs")
	s.bury("jobs", "b\nc\n")
	s.redrives("jobs", queue.RedriveResult{Redriven: 2})
}
