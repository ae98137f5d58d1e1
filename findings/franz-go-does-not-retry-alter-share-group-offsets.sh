#!/usr/bin/env bash
# franz-go 1.22.2 does not retry AlterShareGroupOffsets after NOT_COORDINATOR.
#
# The client routes the request to the group's coordinator, but does not read the error code of the
# response. Expected: it finds the coordinator again and retries, as it does for OffsetCommit.
#
# Steps: a kfake broker answers the first request of each kind with NOT_COORDINATOR. Count the requests
# that one call of kadm sends. Observed:
#
#   OffsetCommit: 2
#   AlterShareGroupOffsets: 1
#
# The first line is a control. Needs Go. Exits with 1 if the output differs.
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
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func main() {
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		log.Fatal(err)
	}
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 0, -1)
	code := kerr.NotCoordinator.Code

	commits := failOnce(cluster, &kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{ErrorCode: code}}},
	}})
	admin.CommitOffsets(context.Background(), "consumers", offsets)
	fmt.Println("OffsetCommit:", commits.Load())

	alters := failOnce(cluster, &kmsg.AlterShareGroupOffsetsResponse{ErrorCode: code})
	admin.AlterShareGroupOffsets(context.Background(), "sharers", offsets)
	fmt.Println("AlterShareGroupOffsets:", alters.Load())
}

// failOnce answers the first request of a kind with failure, and counts all of them.
func failOnce(cluster *kfake.Cluster, failure kmsg.Response) *atomic.Int32 {
	requests := new(atomic.Int32)
	cluster.ControlKey(failure.Key(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		failure.SetVersion(req.GetVersion())
		return failure, nil, requests.Add(1) == 1
	})
	return requests
}
GO
{ go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.2 github.com/twmb/franz-go/pkg/kadm@v1.19.0 \
    github.com/twmb/franz-go/pkg/kfake@v0.0.0-20260918054303-01f206a7e32c &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
OffsetCommit: 2
AlterShareGroupOffsets: 1
TEXT
