#!/usr/bin/env bash
# With franz-go 1.22.5 and ManualFlushing, the first flush to a topic may send several batches, although
# all records were produced before it and fit into one.
#
# The client adds the records of a new topic to their batch when the metadata arrives, and a flush that
# already waits sends the first ones meanwhile. Expected: one batch, as in later flushes. The
# documentation does not promise that, and no record is lost.
#
# Steps: on a kfake broker, 500 new clients each load a producer ID, as BeginTransaction does, and then
# produce and flush 5,000 small records twice. Observed:
#
#   a first flush was split: true
#   a second flush was split: false
#
# The second line is a control. Needs Go and two cores. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const records = 5000

type batchSizes chan int

func (b batchSizes) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	b <- m.NumRecords
}

func main() {
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	cluster.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		time.Sleep(10 * time.Millisecond) // a network's delay
		return nil, nil, false
	})
	var first, second bool
	for range 500 {
		sizes := make(batchSizes, records)
		client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ManualFlushing(), kgo.WithHooks(sizes))
		if err != nil {
			log.Fatal(err)
		}
		if _, _, err := client.ProducerID(context.Background()); err != nil {
			log.Fatal(err)
		}
		first = flush(client, sizes) > 1 || first
		time.Sleep(20 * time.Millisecond) // until the sender is idle
		second = flush(client, sizes) > 1 || second
		client.Close()
	}
	fmt.Println("a first flush was split:", first)
	fmt.Println("a second flush was split:", second)
}

func flush(client *kgo.Client, sizes batchSizes) (batches int) {
	ctx := context.Background()
	var produced kgo.FirstErrPromise
	for range records {
		client.Produce(ctx, &kgo.Record{Topic: "t", Value: []byte("job")}, produced.Promise())
	}
	if err := errors.Join(client.Flush(ctx), produced.Err()); err != nil {
		log.Fatal(err)
	}
	for written := 0; written < records; batches++ {
		written += <-sizes
	}
	return batches
}
GO
{ go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.5 \
    github.com/twmb/franz-go/pkg/kfake@v0.0.0-20260918054303-01f206a7e32c &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
a first flush was split: true
a second flush was split: false
TEXT
