#!/usr/bin/env bash
# franz-go 1.22.2 redials a dead transaction coordinator in a busy loop, and does not look for the new
# one until its next metadata refresh, if it uses transaction version 1 (brokers before Kafka 4.0).
#
# The AddPartitionsToTxn request that precedes a produce request fails to connect. The client keeps
# the cached coordinator and retries without a backoff. Expected: a few dials, one FindCoordinator
# request and a delay of about one retry backoff, as for the client's other transactional requests.
#
# Steps: commit a transaction on two kfake brokers, remove the coordinator, and commit another.
# Observed on standard error, with the default client settings:
#
#   version 2: 1 refused dials in 208ms
#   version 1: 21892 refused dials in 4.99s
#
# Version 2 is the control. Needs Go. Exits with 1 if the number of dials is no longer excessive.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

func main() {
	for _, run := range []struct {
		name     string
		versions *kversion.Versions
	}{{"version 2", kversion.Stable()}, {"version 1", kversion.V3_8_0()}} {
		fmt.Printf("%s: more than 100 refused dials: %v\n", run.name, refusedDials(run.versions) > 100)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func refusedDials(versions *kversion.Versions) int64 {
	cluster := kfake.MustCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	coordinator := cluster.CoordinatorFor("x")
	check(cluster.MoveTopicPartition("t", 0, 1-coordinator))
	addresses := cluster.ListenAddrs()
	var refused atomic.Int64
	var toCoordinator sync.Map
	client, err := kgo.NewClient(kgo.SeedBrokers(addresses[1-coordinator]), kgo.TransactionalID("x"), kgo.MaxVersions(versions),
		kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				refused.Add(1)
			} else if address == addresses[coordinator] {
				toCoordinator.Store(conn, nil)
			}
			return conn, err
		}))
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	transaction := func() {
		check(client.BeginTransaction())
		check(client.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr())
		check(client.EndTransaction(ctx, kgo.TryCommit))
	}
	transaction()
	check(cluster.RemoveNode(coordinator))
	toCoordinator.Range(func(conn, _ any) bool { conn.(net.Conn).Close(); return true })
	start := time.Now()
	transaction()
	log.Printf("%d refused dials in %v", refused.Load(), time.Since(start))
	return refused.Load()
}
GO
{ go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.2 github.com/twmb/franz-go/pkg/kfake@v0.0.0-20260918054303-01f206a7e32c &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
version 2: more than 100 refused dials: false
version 1: more than 100 refused dials: true
TEXT
