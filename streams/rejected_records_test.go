package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// rejectingCluster rejects batches larger than 10 KB and, except in the topic dead, the value
// "bad". It reports the first invalid record of a batch.
type rejectingCluster struct{ *memory.Cluster }

func (c rejectingCluster) Produce(ctx context.Context, id string, batches []cluster.Batch) ([]cluster.Appended, error) {
	responses := make([]cluster.Appended, len(batches))
	var good []cluster.Batch
	var indexes []int
	for i, b := range batches {
		n := int32(0)
		for r := range b.Records.Records(nil) {
			if string(r.Value) == "bad" && b.Topic != "dead" && responses[i].RecordErrors == nil {
				responses[i].Code = errcode.InvalidRecord
				responses[i].RecordErrors = []cluster.RecordError{{Index: n, Message: "it is bad"}}
			}
			n++
		}
		if len(b.Records) > 10<<10 {
			responses[i] = cluster.Appended{Code: errcode.MessageTooLarge}
		}
		if responses[i].Code == errcode.None {
			good, indexes = append(good, b), append(indexes, i)
		}
	}
	appended, err := c.Cluster.Produce(ctx, id, good)
	for i, one := range appended {
		responses[indexes[i]] = one
	}
	return responses, err
}

// restartWith starts a new instance that uses the cluster c.
func (ta *testApp) restartWith(c cluster.Cluster) {
	ta.t.Helper()
	ta.app = taskrunner.New(c, ta.plan, ta.config)
	if err := ta.app.StartManual(ta.t.Context()); err != nil {
		ta.t.Fatal(err)
	}
}

// TestRejectedRecords checks that each record that a broker rejects is passed to OnFailure and
// skipped individually. All other records are written and counted once and in order, even if a
// request gets no response (ST-104, L-21).
func TestRejectedRecords(t *testing.T) {
	t.Parallel()
	large, huge := strings.Repeat("l", 4<<10), strings.Repeat("h", 20<<10)
	values := []string{"1", "bad", large, "2", large, huge, large, "bad", "3", large, large, "4"}
	want := slices.DeleteFunc(slices.Repeat(values, 2), func(v string) bool { return v == "bad" || v == huge })
	keys := []string{"a", "k0"} // one key per partition
	wantDeadLetters := `a= from out-0: append to out-0: MESSAGE_TOO_LARGE
a=bad from out-0: append to out-0: INVALID_RECORD: it is bad
k0= from out-1: append to out-1: MESSAGE_TOO_LARGE
k0=bad from out-1: append to out-1: INVALID_RECORD: it is bad` // the dead letter topic also rejects large values
	b := NewBuilder()
	in := stringSource(b, "in")
	in.To("out")
	in.GroupByKey().Count(Materialized("counts")).ToStream().To("counts")
	for _, exactlyOnce := range []bool{true, false} {
		for at, failed := 0, true; failed && (at == 0 || !testing.Short()); at++ {
			s := newTestApp(t, b, 2, "in", "out", "counts", "dead")
			sendAll := func() {
				for p, key := range keys {
					for _, v := range values {
						s.send("in", int32(p), record.Record{Key: []byte(key), Value: []byte(v)})
					}
				}
			}
			var failures []string
			s.config.ExactlyOnce = exactlyOnce
			s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
				failures = append(failures,
					fmt.Sprintf("%v %s-%d %d %s %d", f.Rejected, f.Topic, f.Partition, f.Offset, f.Key, len(f.Value)))
				return DeadLetter("dead")
			})
			s.restartWith(rejectingCluster{s.cluster})
			sendAll()
			failed = false
			stop := s.failRequest(at, func(string, bool) error {
				failed = true
				return errors.New("no response")
			})
			s.processAll()
			stop()
			sendAll()
			s.processAll()

			var out, dead []string
			for _, r := range s.read("out") {
				out = append(out, string(r.Value))
			}
			for _, r := range s.read("dead") {
				headers := make(map[string]string)
				for _, h := range r.Headers {
					headers[strings.TrimPrefix(string(h.Key), "__streams.errors.")] = string(h.Value)
				}
				_, cause, _ := strings.Cut(headers["message"], `": `)
				dead = append(dead,
					fmt.Sprintf("%s=%s from %s-%s: %s", r.Key, r.Value, headers["topic"], headers["partition"], cause))
			}
			slices.Sort(failures)
			slices.Sort(dead)
			counts, n := latestValues(s.read("counts")), len(dead)
			where := fmt.Sprintf("exactly once: %t, request %d fails", exactlyOnce, at)
			if !slices.Equal(out, slices.Concat(want, want)) {
				t.Fatalf("%s: got %d output records, want %d", where, len(out), 2*len(want))
			} else if counts["a"] != string(encodeInt64(24)) || counts["k0"] != string(encodeInt64(24)) {
				t.Fatalf("%s: unexpected counts %q", where, counts)
			} else if got := strings.Join(slices.Compact(failures),
				", "); got != "true out-0 -1 a 20480, true out-0 -1 a 3, true out-1 -1 k0 20480, true out-1 -1 k0 3" {
				t.Fatalf("%s: unexpected failures %s", where, got)
			} else if got := strings.Join(slices.Compact(dead), "\n"); got != wantDeadLetters || n != 12 {
				t.Fatalf("%s: %d dead letters are\n%s", where, n, got)
			}
		}
	}
}
