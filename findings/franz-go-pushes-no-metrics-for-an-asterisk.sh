#!/usr/bin/env bash
# franz-go pushes no metrics to a broker that subscribes to all of them in the way of Apache Kafka.
#
# Versions: franz-go 1.22.2.
#
# Expected: for a subscription with metrics=*, Apache Kafka 4.4.0 responds to GetTelemetrySubscriptions
# with the one prefix "*", and its Java client then pushes all metrics.
#
# Observed: franz-go knows only the empty prefix of KIP-714's text as "all", and matches "*" literally.
# Its pushes contain no metric, and it logs no warning. A small server stands in for the broker:
#
#   prefix "": the push has metrics: true
#   prefix "org.apache.kafka.": the push has metrics: true
#   prefix "*": the push has metrics: false
#
# The first two lines are the controls. Needs Go. Exits with 1 if the output differs.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat >main.go <<'GO'
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func serve(conn net.Conn, prefix string, pushes chan []byte) {
	defer conn.Close()
	for {
		var size uint32
		if binary.Read(conn, binary.BigEndian, &size) != nil {
			return
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(conn, frame); err != nil {
			return
		}
		req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
		req.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
		header := bytes.Clone(frame[4:8])
		if req.IsFlexible() && req.Key() != 18 {
			header = append(header, 0)
		}
		resp := req.ResponseKind()
		switch resp := resp.(type) {
		case *kmsg.ApiVersionsResponse:
			resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{
				{ApiKey: 0, MaxVersion: 8}, {ApiKey: 3, MaxVersion: 8}, {ApiKey: 18, MaxVersion: 4}, {ApiKey: 71}, {ApiKey: 72},
			}
		case *kmsg.MetadataResponse:
			port := int32(conn.LocalAddr().(*net.TCPAddr).Port)
			resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: port}}
			resp.Topics = []kmsg.MetadataResponseTopic{
				{Topic: kmsg.StringPtr("any"), Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1}}},
			}
		case *kmsg.ProduceResponse:
			resp.Topics = []kmsg.ProduceResponseTopic{{Topic: "any", Partitions: make([]kmsg.ProduceResponseTopicPartition, 1)}}
		case *kmsg.GetTelemetrySubscriptionsResponse:
			resp.ClientInstanceID = [16]byte{1}
			resp.PushIntervalMillis = 1000
			resp.TelemetryMaxBytes = 1 << 20
			resp.RequestedMetrics = []string{prefix}
		case *kmsg.PushTelemetryResponse:
			clientIDBytes := int(binary.BigEndian.Uint16(frame[8:]))
			if err := req.ReadFrom(frame[11+clientIDBytes:]); err != nil {
				log.Fatal(err)
			}
			pushes <- req.(*kmsg.PushTelemetryRequest).Metrics
		}
		body := resp.AppendTo(header)
		conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}
}

func main() {
	for _, prefix := range []string{"", "org.apache.kafka.", "*"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			log.Fatal(err)
		}
		pushes := make(chan []byte, 100)
		go func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				go serve(conn, prefix, pushes)
			}
		}()
		client, err := kgo.NewClient(kgo.SeedBrokers(listener.Addr().String()), kgo.DisableIdempotentWrite(),
			kgo.WithLogger(kgo.BasicLogger(log.Writer(), kgo.LogLevelWarn, nil)))
		if err != nil {
			log.Fatal(err)
		}
		client.TryProduce(context.Background(), &kgo.Record{Topic: "any"}, nil) // metrics start with the first record
		select {
		case payload := <-pushes:
			fmt.Printf("prefix %q: the push has metrics: %t\n", prefix, bytes.Contains(payload, []byte("connection.creation")))
		case <-time.After(30 * time.Second):
			log.Fatal("no push")
		}
	}
}
GO
{ go mod init finding && go get github.com/twmb/franz-go@v1.22.2 && go build -mod=mod -o push .; } >build.log 2>&1 ||
  { cat build.log; exit 2; }

./push | tee observed
diff - observed <<'TEXT'
prefix "": the push has metrics: true
prefix "org.apache.kafka.": the push has metrics: true
prefix "*": the push has metrics: false
TEXT
