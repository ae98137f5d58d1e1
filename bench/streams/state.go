package streams

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// restore measures changelog restoration, as the difference in startup time between a full and an
// empty changelog.
type restore struct{}

func (restore) measure(ctx context.Context, t *trial) (measurement, error) {
	rows := 3_000_000
	if t.hasLargeState {
		rows = 5_000_000
	}
	rows = min(rows, 10*t.records) // shrinks only if -records is far below its default
	name := t.name
	var both [2]resources // the time, CPU time and peak memory with the empty and the full changelog
	var m measurement
	for i, n := range []int{0, rows} {
		t.name = name + []string{"-empty", "-full"}[i]
		usage, err := measureStartup(ctx, t, n)
		if err != nil {
			return nil, err
		}
		both[i] = usage
	}
	m = measurement{peak: both[1].memory}
	m.setCost(both[0], both[1], rows)
	return m, nil
}

// measureStartup measures the resources that an application needs to restore a store with the given
// number of entries and count its first words.
func measureStartup(ctx context.Context, t *trial, rows int) (r resources, err error) {
	if _, err := t.createTopics(ctx, partitions); err != nil {
		return r, err
	}
	changelog := t.name + "-counts-changelog" // the name that both libraries use
	if err := t.cluster.CreateTopic(ctx, changelog, partitions, map[string]string{
		"cleanup.policy": "compact",
	}); err != nil {
		return r, err
	}
	count := binary.BigEndian.AppendUint64(nil, 1)
	partitionOf := keyPartitioner(partitions) // so that the keys match their tasks
	// A generator makes record n of a topic and chooses its partition.
	counted := generator(func(_ *rand.Rand, n int) (int, loadgen.Record) {
		key := numbered("word-", n)
		return partitionOf(key), loadgen.Record{Key: key, Value: count, Time: baseTime}
	})
	if err := counted.fill(ctx, t, changelog, rows); err != nil {
		return r, err
	}
	if err := commitInitialOffsets(ctx, t); err != nil {
		return r, err
	}
	const more = 1000 // words counted after restoration
	// Each line is one random word of those in the changelog.
	if err := lines(uniform(max(rows, 1))).fill(ctx, t, t.name+".in", more); err != nil {
		return r, err
	}
	brokerBefore, err := t.cpuTime() // filling the changelog is not part of the restoration
	if err != nil {
		return r, err
	}
	started := time.Now()
	a, err := t.start("count")
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	if err := a.awaitCaughtUp(ctx, t.name+".in", t.name+"-counts-repartition"); err != nil {
		return r, err
	}
	elapsed := time.Since(started)
	if r, err = a.resources(t); err != nil {
		return r, err
	}
	r.broker -= brokerBefore
	r.at = time.Time{}.Add(elapsed) // so that two results differ by their elapsed times
	countNewWords := func(last map[string]int64, _ int) int64 {
		n := sumCounts(last, 0 /* records, which it ignores */)
		if rows > 0 {
			n -= int64(len(last)) // subtract each word's restored count of 1
		}
		return n
	}
	return r, t.checkOutput(ctx, countNewWords, more)
}

// unknownPartitionTime is the offset metadata of Kafka Streams for a partition without records. It
// is base64 of the version 1 and the partition time -1.
const unknownPartitionTime = "Af//////////"

// commitInitialOffsets commits offsets for the application. One that has state but no committed
// offsets would assume that it has lost them.
func commitInitialOffsets(ctx context.Context, t *trial) error {
	topic := t.name + "-counts-repartition"
	if err := t.cluster.CreateTopic(ctx, topic, partitions, nil); err != nil {
		return err
	}
	admin, err := newAdmin(t.cluster.Address)
	if err != nil {
		return err
	}
	defer admin.Close()
	offsets := make(kadm.Offsets)
	for p := range int32(partitions) {
		offsets.Add(kadm.Offset{Topic: topic, Partition: p, LeaderEpoch: -1, Metadata: unknownPartitionTime})
	}
	return admin.CommitAllOffsets(ctx, t.name, offsets)
}

// fillRecords is the number of records encoded at a time.
const fillRecords = 200_000

func (g generator) fill(ctx context.Context, t *trial, topic string, records int) error {
	for from := 0; from < records; from += fillRecords {
		if err := t.cluster.Fill(ctx, topic, g.batches(from, min(from+fillRecords, records))); err != nil {
			return err
		}
	}
	return nil
}
