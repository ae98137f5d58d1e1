package distance

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

const (
	mainTopic, quietTopic = "main", "quiet"
	valueBytes            = 300
	// adaptation is how long a busy follower needs to notice that its leader has moved farther away.
	adaptation = 5 * time.Second
)

// request makes one request and waits for its response.
type request func(context.Context) error

// measureWrites has both topics on the same leader, so that they share the fetches of its followers.
func measureWrites(ctx context.Context, t *trial) error {
	for _, topic := range []string{mainTopic, quietTopic} {
		if err := t.createTopic(ctx, topic, 1, []int32{1, 2, 3}, nil /* config */); err != nil {
			return err
		}
	}
	other, err := t.cluster.NewClient() // a connection would return the responses of both topics in order
	if err != nil {
		return err
	}
	defer other.Close()
	write, quiet := writeTo(t.client, mainTopic), writeTo(other, quietTopic)
	commit := commitOffset(t.client)
	if err := t.warmUp(ctx, write, quiet, commit); err != nil {
		return err
	}
	t.separate()
	both := func(ctx context.Context) error { return errors.Join(write(ctx), commit(ctx)) }
	if _, err := repeatFor(ctx, adaptation, 0 /* pauseMax */, both); err != nil {
		return err
	}
	if err := t.timeSerial(ctx, "write", write); err != nil {
		return err
	}
	if err := t.timeSerial(ctx, "offset commit", commit); err != nil {
		return err
	}
	var busy sync.WaitGroup
	var busyErr error
	busy.Go(func() { _, busyErr = repeatFor(ctx, t.duration, 0 /* pauseMax */, write) })
	// Without pauses, the two writers would fall into step, and chance would decide whether in the same fetch.
	err = t.timeWithPauses(ctx, "write beside a busy topic", quiet, 2*t.roundTrip)
	busy.Wait()
	return errors.Join(err, busyErr)
}

func writeTo(client *kgo.Client, topic string) request {
	value := make([]byte, valueBytes)
	return func(ctx context.Context) error {
		return client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).FirstErr()
	}
}

func commitOffset(client *kgo.Client) request {
	admin := kadm.NewClient(client)
	var offsets kadm.Offsets
	offsets.AddOffset(mainTopic, 0 /* partition */, 1 /* offset */, -1 /* leader epoch */)
	return func(ctx context.Context) error { return admin.CommitAllOffsets(ctx, "bench", offsets) }
}

// warmUp waits until each request works and all replicas are in sync, and lets Kafka's JVM compile its code.
func (t *trial) warmUp(ctx context.Context, requests ...request) error {
	for _, send := range requests {
		if err := subject.Retry(ctx, func() error { return send(ctx) }); err != nil {
			return err
		}
		if t.cluster.Name != "kafka" {
			continue
		}
		if _, err := repeatFor(ctx, t.warmup, 0 /* pauseMax */, send); err != nil {
			return err
		}
	}
	return t.cluster.AwaitInSync(ctx)
}

// timeSerial records the median time of requests that follow each other.
func (t *trial) timeSerial(ctx context.Context, name string, send request) error {
	return t.timeWithPauses(ctx, name, send, 0 /* pauseMax */)
}

// timeWithPauses is like timeSerial, with a random pause before each request.
func (t *trial) timeWithPauses(ctx context.Context, name string, send request, pauseMax time.Duration) error {
	seconds, err := repeatFor(ctx, t.duration, pauseMax, send)
	if err != nil {
		return err
	}
	t.recordTime(name, time.Duration(subject.Median(seconds)*float64(time.Second)))
	return nil
}

// repeatFor sends one request after another for the duration d, and returns their times in seconds.
func repeatFor(ctx context.Context, d, pauseMax time.Duration, send request) (seconds []float64, err error) {
	for start := time.Now(); len(seconds) == 0 || time.Since(start) < d; {
		time.Sleep(rand.N(pauseMax + 1))
		sent := time.Now()
		if err := send(ctx); err != nil {
			return nil, err
		}
		seconds = append(seconds, time.Since(sent).Seconds())
	}
	return seconds, nil
}
