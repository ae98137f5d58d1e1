package batchtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// rare is in the lower half of the value of one record that sendCounting sends.
const rare = 77

// startSkipping starts the topology of lookUpAs, with a failure handler that skips all records.
func startSkipping(t *testing.T, values serde.Serde[int64]) *generatedRun {
	in := newLoopInput(1, 0)
	r, _ := in.start(t, lookUpAs(in.stream().Stream, func(v int64) int64 { return v }, values))
	r.handleFailures(skipAll)
	return r
}

func (r *generatedRun) handleFailures(handler func(taskrunner.Failure) taskrunner.FailureAction) {
	for _, i := range r.instances {
		i.config.OnFailure = handler
	}
	r.restartWithArrivalOrder(false)
}

// sendCounting sends records with one key to the first instance.
func (r *generatedRun) sendCounting() {
	for n := range uint32(100) {
		r.sendTo("in0", 0, event{keyOfPartition0(), newValue(1000+int64(n), n)}.record())
	}
}

// expectInternalLoss runs the first instance until it fails with an error that names a remedy.
func (r *generatedRun) expectInternalLoss(remedy string) {
	r.t.Helper()
	var err error
	for round := 0; round < 5 && err == nil; round++ {
		for _, other := range r.instances[1:] {
			other.runUntilIdle()
		}
		owner := r.instances[0]
		err = owner.runner.RunUntilIdle(owner.now())
	}
	isUnskippable := errors.Is(err, taskrunner.ErrInternalLoss) || errors.Is(err, taskrunner.ErrUnskippableUpdate)
	if !isUnskippable || !strings.Contains(err.Error(), remedy) {
		r.t.Fatalf("the task ends with the error %v, want one about an internal topic and %q", err, remedy)
	}
}

// encodingRare returns a serde that passes the rare value to f before it encodes the result.
func encodingRare(f func(int64) (int64, error)) serde.Serde[int64] {
	encode := func(dst []byte, v int64) (_ []byte, err error) {
		if uint32(v) == rare {
			v, err = f(v)
		}
		if err != nil {
			return nil, err
		}
		return serde.Int64.Append(dst, v)
	}
	return serde.Of(encode, serde.Int64.Decode)
}

// decodingRare returns a serde that passes the rare value to f after it has decoded it.
func decodingRare(f func(int64) (int64, error)) serde.Serde[int64] {
	return serde.Of(serde.Int64.Append, func(b []byte) (int64, error) {
		v, err := serde.Int64.Decode(b)
		if uint32(v) == rare {
			return f(v)
		}
		return v, err
	})
}

// A serde may fail only for a rare value. The task must stop there, even if it skips the records that fail.
func TestDetourStopsAtChangedRecord(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]func(int64) (int64, error){
		"change": func(v int64) (int64, error) { return v + 1, nil },
		"error":  func(int64) (int64, error) { return 0, errors.New("unsupported") },
		"skip":   func(int64) (int64, error) { return 0, serde.ErrSkip },
		"panic":  func(int64) (int64, error) { panic("unsupported") },
	} {
		for step, lossy := range map[string]serde.Serde[int64]{"encode": encodingRare(f), "decode": decodingRare(f)} {
			t.Run(name+"/"+step, func(t *testing.T) {
				t.Parallel()
				r := startSkipping(t, lossy)
				r.sendCounting()
				r.expectInternalLoss("ArrivalOrder")
				r.restartWithArrivalOrder(true)
				r.settle()
				r.expectNothingLeft()
			})
		}
	}
}

// A new version of the application may have a serde that cannot decode what the previous one has written.
func TestDetourStopsAtUndecodableRecord(t *testing.T) {
	t.Parallel()
	isWritten := false
	r := startSkipping(t, decodingRare(func(v int64) (int64, error) {
		if isWritten {
			return 0, serde.ErrSkip
		}
		isWritten = true
		return v, nil
	}))
	r.sendCounting()
	r.expectInternalLoss("previous")
}

func TestDetourRetriesTemporaryFailures(t *testing.T) {
	t.Parallel()
	results := func(values serde.Serde[int64]) []event {
		r := startSkipping(t, values)
		r.sendCounting()
		r.settle()
		return decodeEvents(r.read("out"))
	}
	want := results(serde.Int64)
	calls := 0
	failTwiceInThree := func(v int64) (int64, error) {
		calls++
		if calls%3 != 0 {
			return 0, fmt.Errorf("%w: the registry is unreachable", serde.ErrTemporary)
		}
		return v, nil
	}
	for _, flaky := range []serde.Serde[int64]{encodingRare(failTwiceInThree), decodingRare(failTwiceInThree)} {
		calls = 0
		if got := results(flaky); len(got) == 0 || calls < 3 || !slices.Equal(got, want) {
			t.Errorf("after %d calls for the rare value, got %v, want %v", calls, got, want)
		}
	}
}

// Produce answers that the batches that the instance rejects or splits are too large.
func (i *instance) Produce(ctx context.Context, id string, batches []cluster.Batch) ([]cluster.Appended, error) {
	if !i.appendTime.IsZero() {
		for _, b := range batches {
			b.Records.SetLogAppendTime(moldau.Timestamp(i.appendTime.UnixMilli()))
		}
	}
	if i.rejects == nil && !i.splitsBatches {
		return i.Cluster.Produce(ctx, id, batches)
	}
	var responses []cluster.Appended
	for _, b := range batches {
		isRejected := i.rejects != nil && i.rejects(b.Topic)
		isSplit := i.splitsBatches && b.Records.Count() > 1
		if isRejected || isSplit {
			responses = append(responses, cluster.Appended{Code: errcode.MessageTooLarge})
			continue
		}
		appended, err := i.Cluster.Produce(ctx, id, []cluster.Batch{b})
		if err != nil {
			return nil, err
		}
		responses = append(responses, appended...)
	}
	return responses, nil
}

func isDetourTopic(topic string) bool { return strings.HasSuffix(topic, taskrunner.DetourTopicSuffix) }

func TestDetourStopsAtRejectedRecord(t *testing.T) {
	t.Parallel()
	r := startSkipping(t, serde.Int64)
	r.instances[0].rejects = isDetourTopic
	r.sendAt("in0", keyOfPartition0(), 1000)
	r.expectInternalLoss("max.message.bytes")
	r.instances[0].rejects = nil
	r.restartWithArrivalOrder(false)
	r.settle()
	r.expectNothingLeft()
}
