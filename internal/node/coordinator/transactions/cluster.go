package transactions

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Cluster sends the requests that transactions need between brokers. It is safe for concurrent use.
type Cluster struct {
	opt     ClusterOptions
	adds    *peer.BrokerQueues[*queuedAdd]
	markers *peer.BrokerQueues[queuedMarker]
	// ctx ends with Stop, and with it every request.
	ctx    context.Context
	cancel context.CancelFunc
}

// ClusterOptions holds the dependencies of a Cluster.
type ClusterOptions struct {
	Env    env.Env
	Logger *slog.Logger
	Self   ident.BrokerID
	// Image returns the latest committed metadata.
	Image       func() *metadata.Image
	Brokers     *peer.Brokers
	Coordinator *Coordinator // of this broker
}

// NewCluster returns a Cluster. It runs goroutines only while it has requests. The caller must call
// Stop.
func NewCluster(opt ClusterOptions) *Cluster {
	c := &Cluster{opt: opt}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.adds = peer.NewBrokerQueues(opt.Env, "AddPartitionsToTxn", c.sendAdds)
	c.markers = peer.NewBrokerQueues(opt.Env, "WriteTxnMarkers", c.sendMarkers)
	return c
}

// Stop fails all requests and waits for its goroutines. It is idempotent.
func (c *Cluster) Stop() {
	c.cancel()
	c.adds.Stop()
	c.markers.Stop()
}

// Queued returns the numbers of verifications and of markers that wait to be sent to other brokers.
func (c *Cluster) Queued() (verifications, markers int) { return c.adds.Len(), c.markers.Len() }

// coordinatorPartitions returns the indexes of all partitions of __transaction_state.
func coordinatorPartitions(im *metadata.Image) (indexes []int32) {
	if topic := im.Topic(ident.TransactionTopic); topic != nil {
		for i := range topic.Partitions {
			indexes = append(indexes, int32(i))
		}
	}
	return indexes
}

// query is a private request to several coordinators of one broker, encoded as JSON.
type query[T any] struct {
	Partitions []int32 `json:"partitions"` // of __transaction_state
	Body       T       `json:"body"`
}

// queryType describes the command of a query with body T, whose reply is an R.
type queryType[T, R any] struct {
	key     wire.Key
	command func(body T) txnCommand
}

// txnCommand is a command for the coordinator of the partition with the given index. The ticket
// identifies the caller that waits for the reply.
type txnCommand func(index int32, s *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output

// ask runs a query on the coordinators of the given partitions, wherever they are, and returns the
// replies by partition. A coordinator that fails or does not respond is omitted.
func (t queryType[T, R]) ask(c *Cluster, partitions []int32, body T) map[int32]R {
	im, byBroker := c.opt.Image(), map[ident.BrokerID][]int32{}
	for _, index := range partitions {
		p := im.Partition(moldau.TopicPartition{Topic: ident.TransactionTopic, Partition: index})
		if p != nil && p.Leader != ident.NoBroker {
			byBroker[p.Leader] = append(byBroker[p.Leader], index)
		}
	}
	replies := map[int32]R{}
	for _, id := range slices.Sorted(maps.Keys(byBroker)) {
		q := query[T]{byBroker[id], body}
		if id == c.opt.Self {
			maps.Copy(replies, t.run(c, q))
		} else if remote, err := t.send(c, id, q); err == nil {
			maps.Copy(replies, remote)
		} else {
			c.opt.Logger.Debug("query to transaction coordinators failed",
				"request", t.key.String(), "broker", id, "error", err)
		}
	}
	return replies
}

func (t queryType[T, R]) send(c *Cluster, to ident.BrokerID, q query[T]) (replies map[int32]R, err error) {
	addr, err := c.opt.Brokers.Address(to)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.opt.Brokers.RequestContext(c.ctx, c.opt.Env.Clock, to)
	defer cancel()
	body, err = c.opt.Brokers.Pool.RoundTrip(ctx, addr, to, t.key, 0 /* version */, body)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(body, &replies)
	return replies, err
}

// run executes a query on the coordinators of this broker and waits for them.
func (t queryType[T, R]) run(c *Cluster, q query[T]) map[int32]R {
	command, replies := t.command(q.Body), map[int32]R{}
	var mu sync.Mutex
	var pending sync.WaitGroup
	pending.Add(len(q.Partitions))
	for _, index := range q.Partitions {
		c.opt.Coordinator.Do(index, coordinator.Command[*txn.Transactions, txn.Record]{
			Execute: func(ts *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output {
				return command(index, ts, now, ticket)
			},
			Done: func(response any, err error) {
				defer pending.Done()
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					replies[index] = response.(R)
				}
			},
		})
	}
	pending.Wait()
	return replies
}

// serve decodes a query from another broker. respond runs it and returns the encoded replies; it
// blocks for at most a few seconds.
func (t queryType[T, R]) serve(c *Cluster, body []byte) (respond func() []byte, err error) {
	var q query[T]
	if err := wire.UnmarshalStrict(body, &q); err != nil {
		return nil, fmt.Errorf("malformed %s request: %w", t.key, err)
	}
	return func() []byte {
		encoded, _ := json.Marshal(t.run(c, q)) // integers and booleans always encode
		return encoded
	}, nil
}
