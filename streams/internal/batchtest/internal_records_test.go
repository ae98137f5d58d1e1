package batchtest

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

func skipAll(taskrunner.Failure) taskrunner.FailureAction {
	return taskrunner.FailureAction{Skip: true}
}

// A table or a view would stay wrong if one of the messages between its operators were skipped.
func TestRejectedInternalRecordsStopTheTask(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ topology, topicPart string }{
		"marker of a lookup":      {topology: "payer and payee", topicPart: "-pending-topic"},
		"marker of a left table":  {topology: "foreign key", topicPart: "-pending-topic"},
		"marker of a right table": {topology: "foreign key of itself", topicPart: taskrunner.DetourTopicSuffix},
		"subscription":            {topology: "foreign key", topicPart: "-SUBSCRIPTION-REGISTRATION-"},
		"response":                {topology: "foreign key", topicPart: "-SUBSCRIPTION-RESPONSE-0"},
		"change of a group":       {topology: "joined with its groups", topicPart: "-repartition"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 200)
			r, _ := in.start(t, loops()[c.topology](in))
			r.handleFailures(skipAll)
			r.instances[0].rejects = func(topic string) bool {
				return strings.Contains(topic, c.topicPart) && !strings.HasSuffix(topic, "-changelog")
			}
			for _, e := range r.input {
				r.send(e)
			}
			r.expectInternalLoss("max.message.bytes")
			r.instances[0].rejects = nil
			r.restartWithArrivalOrder(false)
			r.settle()
			r.expectNothingLeft()
		})
	}
}

// undecodableInTopics returns a serde that cannot decode the records of repartition topics.
func undecodableInTopics[T any](s serde.Serde[T]) serde.Serde[T] {
	encode := func(_ serde.Context, dst []byte, v T) ([]byte, error) { return s.Append(dst, v) }
	return serde.OfContext(encode, func(c serde.Context, b []byte) (v T, err error) {
		if c.Usage == serde.Repartition {
			return v, errors.New("unknown format")
		}
		return s.Decode(b)
	})
}

func TestUndecodableInternalRecordsStopTheTask(t *testing.T) {
	t.Parallel()
	same := func(key string, v int64) (string, int64) { return key, v }
	sameKey := func(key string, _ int64) (string, bool) { return key, true }
	joinWith := func(in loopInput, keys serde.Serde[string], values serde.Serde[int64]) plainTable {
		left := in.table(0).Table
		topic, _ := in.addTopic()
		return streams.JoinForeignKey(left, streams.TableSource(in.b, topic, keys, values), sameKey, pair)
	}
	for name, table := range map[string]func(loopInput) plainTable{
		"change of a group": func(in loopInput) plainTable {
			return streams.GroupTable(in.table(0).Table, same).WithValueSerde(undecodableInTopics(serde.Int64)).Count()
		},
		"subscription": func(in loopInput) plainTable {
			return joinWith(in, undecodableInTopics(serde.String), serde.Int64)
		},
		"response": func(in loopInput) plainTable {
			return joinWith(in, serde.String, undecodableInTopics(serde.Int64))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			r, _ := in.start(t, &generatedStream{Stream: table(in).ToStream()})
			r.handleFailures(skipAll)
			for _, topic := range in.topics[:len(in.topics)-1] { // the last one is the output
				r.sendAt(topic, keyOfPartition0(), 1000)
			}
			r.expectInternalLoss("unknown format")
		})
	}
}

// OnFailure cannot skip such a record, but may log it.
func TestRejectedChangeHasNoInternalHeaders(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	rows := in.stream().ToTable(streams.TimeToLive(readLife), streams.Materialized("rows"))
	r, _ := in.start(t, lookUp(in.stream(), generatedTable{Table: countByKey(rows)}))
	var got []string
	r.handleFailures(func(f taskrunner.Failure) taskrunner.FailureAction {
		got = headerKeys(f.Raw.Headers)
		return skipAll(f)
	})
	r.instances[0].rejects = func(topic string) bool { return strings.HasSuffix(topic, "-repartition") }
	update := event{keyOfPartition0(), newValue(1000, 1)}.record()
	update.Headers = []moldau.Header{{Key: []byte("__row")}}
	r.sendTo("in0", 0, update)
	r.expectInternalLoss("max.message.bytes")
	if !slices.Equal(got, []string{"__row"}) {
		t.Errorf("the failure has the headers %v, want only that of the user", got)
	}
}
