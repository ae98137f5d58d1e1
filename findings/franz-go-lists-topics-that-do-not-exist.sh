#!/usr/bin/env bash
# With franz-go 1.22.2 and kadm 1.19.0, the list of all topics includes a topic that does not exist if
# the same client has just asked for that topic by name.
#
# The client caches the error that it got for the name, and serves the next request for all topics from
# that cache. Expected: the list that the broker returns, which never has such an entry.
#
# Steps: on a kfake broker with one topic, list all topics, describe "missing", and list all topics
# again. Observed:
#
#   before: [t]
#   after: [missing t]
#   another client: [t]
#
# The first and last lines are controls. Needs Go. Exits with 1 if the output differs.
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

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	defer cluster.Close()
	admin := connect(cluster)
	fmt.Println("before:", list(admin))
	list(admin, "missing")
	fmt.Println("after:", list(admin))
	fmt.Println("another client:", list(connect(cluster)))
}

func connect(cluster *kfake.Cluster) *kadm.Client {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		log.Fatal(err)
	}
	return admin
}

func list(admin *kadm.Client, topics ...string) []string {
	details, err := admin.ListTopics(context.Background(), topics...)
	if err != nil {
		log.Fatal(err)
	}
	return details.Names()
}
GO
{ go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.2 github.com/twmb/franz-go/pkg/kadm@v1.19.0 \
    github.com/twmb/franz-go/pkg/kfake@v0.0.0-20260918054303-01f206a7e32c &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
before: [t]
after: [missing t]
another client: [t]
TEXT
