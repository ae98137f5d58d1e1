package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/moldau/moldau/bench/load"
)

// soak has an application count and join for a long time, and looks at whether it needs more memory as time goes by. Keys that are joined do not come
// again, and there is a window for each minute: what is kept of them for longer than it should adds up.
type soak struct{}

const (
	soakRate    = 5000 // records a second for each of two topics
	soakSpeedup = 10   // seconds between the times of records that come within one
	soakTick    = 200 * time.Millisecond
)

func (soak) measure(ctx context.Context, t *trial) (m measurement, err error) {
	name, length := t.name, time.Duration(t.seconds)*time.Second
	topics := []string{name + ".in", name + ".with"}
	for _, topic := range append(topics, name+".out", name+".counts") {
		if err := t.cluster.CreateTopic(ctx, topic, partitions, nil); err != nil {
			return nil, err
		}
	}
	a, err := t.start("soak")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()

	started, records := time.Now(), 0
	words, from := zipf(100_000), started.Add(-soakSpeedup*length)
	f := generator(func(r *rand.Rand, n int) (int, load.Record) {
		at := from.Add(time.Duration(n) * time.Second * soakSpeedup / soakRate)
		return n % partitions, load.Record{Key: numbered("key-", n), Value: numbered("word-", words(r, n)), Time: at}
	})
	var peaks [4]int64 // of each quarter
	tick := time.NewTicker(soakTick)
	defer tick.Stop()
	for at := time.Duration(0); at < length; at = time.Since(started) {
		next := records + int(soakRate*soakTick/time.Second)
		batches := f.batches(records, next)
		if err := errors.Join(t.cluster.Fill(ctx, topics[0], batches), t.cluster.Fill(ctx, topics[1], batches)); err != nil {
			return nil, err
		}
		records = next
		memory, err := a.Memory()
		if err != nil {
			return nil, errors.Join(err, a.awaitCaughtUp(ctx, topics...)) // which tells why the application has ended
		}
		quarter := &peaks[4*at/length]
		*quarter = max(*quarter, memory)
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
		}
	}
	if err := a.awaitCaughtUp(ctx, append(topics, name+"-counts-repartition")...); err != nil {
		return nil, fmt.Errorf("after %d records: %w", records, err)
	}
	m = measurement{peak: float64(peaks[3]) / (1 << 20)}
	if min(peaks[1], peaks[3]) > 0 { // in a few seconds a quarter may be missed
		m[growth] = float64(peaks[3]) / float64(peaks[1])
	}
	return m, flow{tally: countRecords}.check(ctx, t, records)
}
