#!/usr/bin/env bash
# franz-go 1.22.2 fails a record with "is SASL missing?" if a broker dies before its first response on
# a connection, although other brokers are running and have already responded to the same client.
#
# The client does not retry an EOF in place of a connection's first response, and treats it as a sign
# of missing security settings. That default is documented at kgo.AlwaysRetryEOF. The surprise is that
# it still applies after the cluster has accepted the settings, so that an ordinary failover can fail
# records of a producer with unlimited retries. A reset in place of the EOF is retried. Expected: the
# client retries, as it does after a reset.
#
# Steps: produce a record to three kfake brokers without TLS or SASL. The client gets the metadata from
# a seed and sends InitProducerId on a new connection, which the broker closes. Client metrics are off,
# so that no other request uses that connection first. Observed:
#
#   reset: <nil>
#   EOF: unable to initialize a producer ID due to request failures: broker closed the connection immediately after a request was issued, which often happens when SASL is required but not provided: is SASL missing?
#   EOF with AlwaysRetryEOF: <nil>
#
# The first and last runs are controls. Needs Go. Exits with 1 if the output differs.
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
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func main() {
	fmt.Println("reset:", produce(true))
	fmt.Println("EOF:", produce(false))
	fmt.Println("EOF with AlwaysRetryEOF:", produce(false, kgo.AlwaysRetryEOF()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// resettingListener accepts connections that send RST when they are closed.
type resettingListener struct{ net.Listener }

func (l resettingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		check(conn.(*net.TCPConn).SetLinger(0))
	}
	return conn, err
}

func produce(reset bool, opts ...kgo.Opt) error {
	cluster := kfake.MustCluster(kfake.NumBrokers(3), kfake.SeedTopics(1, "t"),
		kfake.ListenFn(func(network, address string) (net.Listener, error) {
			listener, err := net.Listen(network, address)
			if reset && err == nil {
				listener = resettingListener{listener}
			}
			return listener, err
		}))
	defer cluster.Close()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.DisableClientMetrics())...)
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	closed := make(chan struct{})
	cluster.ControlKey(kmsg.InitProducerID.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		close(closed)
		return nil, errors.New("the broker dies"), true // closes the connection, once
	})
	err = client.ProduceSync(ctx, &kgo.Record{Topic: "t"}).FirstErr()
	select {
	case <-closed:
	default:
		log.Fatal("no connection was closed")
	}
	return err
}
GO
{ go mod init finding &&
  go get github.com/twmb/franz-go@v1.22.2 github.com/twmb/franz-go/pkg/kfake@v0.0.0-20260918054303-01f206a7e32c &&
  go build -mod=mod -o run .; } >build.log 2>&1 || { cat build.log; exit 2; }

./run | tee observed
diff - observed <<'TEXT'
reset: <nil>
EOF: unable to initialize a producer ID due to request failures: broker closed the connection immediately after a request was issued, which often happens when SASL is required but not provided: is SASL missing?
EOF with AlwaysRetryEOF: <nil>
TEXT
