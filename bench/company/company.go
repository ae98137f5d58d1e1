// Package company is the load of a small company, which has many clients and little traffic. Each topic has one
// producer and two groups. The clients are franz-go with its defaults.
package company

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

// The size of the company.
const (
	Topics         = 50
	Partitions     = 6 // of each topic
	groupsPerTopic = 2
	rate           = 300 // records per second, in all
)

// Company is the running clients.
type Company struct {
	cluster      *subject.Cluster
	ctx          context.Context // ends when a client fails
	stop         context.CancelCauseFunc
	clients      sync.WaitGroup
	isPaused     atomic.Bool
	activeGroups atomic.Int64 // those that have received a record
	received     atomic.Int64 // records, by all groups
}

// Start runs the clients on existing topics, and returns once every group has received a record. The caller
// must call Stop.
func Start(ctx context.Context, c *subject.Cluster, topics []string) (*Company, error) {
	ctx, stop := context.WithCancelCause(ctx)
	co := &Company{cluster: c, ctx: ctx, stop: stop}
	for _, topic := range topics {
		co.clients.Go(func() { stop(co.produce(ctx, topic)) })
		for i := range groupsPerTopic {
			co.clients.Go(func() { stop(co.consume(ctx, topic, fmt.Sprint(topic, "-group-", i))) })
		}
	}
	err := subject.Retry(ctx, func() error {
		if missing := len(topics)*groupsPerTopic - int(co.activeGroups.Load()); missing > 0 {
			return fmt.Errorf("%d groups have received no record", missing)
		}
		return nil
	})
	if err != nil {
		defer co.Stop()
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return co, nil
}

// Stop closes the clients.
func (co *Company) Stop() {
	co.stop(nil)
	co.clients.Wait()
}

// SetPaused makes the producers skip their records, or send them again. All clients stay connected.
func (co *Company) SetPaused(isPaused bool) { co.isPaused.Store(isPaused) }

// Wait returns after d, or with an error as soon as a client has failed.
func (co *Company) Wait(d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-co.ctx.Done():
		return context.Cause(co.ctx)
	}
}

// Delivered returns the number of records that have reached their groups so far.
func (co *Company) Delivered() float64 { return float64(co.received.Load()) / groupsPerTopic }

// produce writes the topic's share of the rate at random times.
func (co *Company) produce(ctx context.Context, topic string) error {
	client, err := co.cluster.NewDefaultClient()
	if err != nil {
		return err
	}
	defer client.Close()
	const meanInterval = time.Second * Topics / rate
	due := time.Now()
	for id := 0; ; id++ {
		due = due.Add(rand.N(2 * meanInterval))
		select {
		case <-time.After(time.Until(due)):
		case <-ctx.Done():
			return nil
		}
		if co.isPaused.Load() {
			continue
		}
		record := &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(id)), Value: Order(id)}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			if err != nil {
				co.stop(err)
			}
		})
	}
}

// consume reads a topic as the only member of a group.
func (co *Company) consume(ctx context.Context, topic, group string) error {
	client, err := co.cluster.NewDefaultClient(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))
	if err != nil {
		return err
	}
	defer client.Close()
	markActive := sync.OnceFunc(func() { co.activeGroups.Add(1) })
	for ctx.Err() == nil {
		// The client retries after errors. If they persist, the delivered rate shows it.
		if records := client.PollFetches(ctx).NumRecords(); records > 0 {
			co.received.Add(int64(records))
			markActive()
		}
	}
	return nil
}

// Order returns a JSON value of about 140 bytes.
func Order(id int) []byte {
	return fmt.Appendf(nil, `{"id":%d,"customer":"customer-%d","status":"shipped","total":%d.%02d,`+
		`"items":[{"sku":"A-%d","quantity":2}],"express":false,"zone":"eu"}`, id, id%9973, id%500, id%100, id%997)
}
