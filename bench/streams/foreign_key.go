package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// foreignKey is a foreign-key join of orders with their customers, while both tables change.
type foreignKey struct{}

const (
	orderRows              = 1_000_000
	ordersPerCustomerWrite = 20 // updates of orders for each update of a customer
)

// measure preloads the customers and a warm-up share of the orders, and then times t.records
// updates. topics[0] has the orders and topics[1] the customers.
func (foreignKey) measure(ctx context.Context, t *trial) (m measurement, err error) {
	topics, err := t.createTopics(ctx, partitions)
	if err != nil {
		return nil, err
	}
	customerRows := min(tableRows, t.records)
	warmup := t.records / 4
	tables := newShop(customerRows)
	// sequence gives update n the key n, so each customer is written once. uniform picks random
	// keys.
	if err := errors.Join(t.cluster.Fill(ctx, topics[1], tables.customerUpdates(sequence, 0, customerRows)),
		t.cluster.Fill(ctx, topics[0], tables.orderUpdates(0, warmup))); err != nil {
		return nil, err
	}
	a, err := t.start("foreign-key")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	topics = append(topics, t.name+"-join-subscription-registration-topic", t.name+"-join-subscription-response-topic")
	if err := a.awaitCaughtUp(ctx, topics...); err != nil {
		return nil, err
	}
	customerWrites := t.records / (ordersPerCustomerWrite + 1)
	orders := tables.orderUpdates(warmup, warmup+t.records-customerWrites)
	customers := tables.customerUpdates(uniform(customerRows), customerRows, customerRows+customerWrites)
	from, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(t.cluster.Fill(ctx, topics[1], customers),
		t.cluster.Fill(ctx, topics[0], orders)); err != nil {
		return nil, err
	}
	if err := a.awaitCaughtUp(ctx, topics...); err != nil {
		return nil, err
	}
	to, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	m = measurement{peak: to.memory}
	m.setCost(from, to, t.records)
	// awaitCaughtUp tolerates a lag of two offsets per partition, for trailing transaction markers.
	// If those were records, the time omits them, but the check needs them. Stop commits them.
	a.Stop()
	return m, tables.check(ctx, t)
}

// shop generates the updates of both tables, and keeps their current rows.
type shop struct {
	customerRows      int
	orders, customers map[string]string
}

func newShop(customerRows int) *shop {
	return &shop{customerRows, make(map[string]string), make(map[string]string)}
}

// orderUpdates returns the updates with the numbers [from, end). A value starts with the key of a
// random customer.
func (s *shop) orderUpdates(from, end int) [][]loadgen.Batch {
	return updates(s.orders, func(r *rand.Rand, n int) loadgen.Record {
		return loadgen.Record{
			Key:   numbered("order-", r.IntN(orderRows)),
			Value: fmt.Appendf(nil, "customer-%d ordered article %d", r.IntN(s.customerRows), n),
		}
	}).batches(from, end)
}

func (s *shop) customerUpdates(keys keyChooser, from, end int) [][]loadgen.Batch {
	return updates(s.customers, func(r *rand.Rand, n int) loadgen.Record {
		return loadgen.Record{Key: numbered("customer-", keys(r, n)), Value: numbered("lives at number ", n)}
	}).batches(from, end)
}

// updates returns a generator of the records of f, which also applies them to rows. A generator
// makes record n of a topic and chooses its partition.
func updates(rows map[string]string, f func(r *rand.Rand, n int) loadgen.Record) generator {
	partitionOf := keyPartitioner(partitions)
	return func(r *rand.Rand, n int) (int, loadgen.Record) {
		record := f(r, n)
		record.Time = baseTime.Add(time.Duration(n) * time.Millisecond / 20) // 20,000 per second of event time
		rows[string(record.Key)] = string(record.Value)
		return partitionOf(record.Key), record
	}
}

// check compares the last result of every order with the join of the current rows.
func (s *shop) check(ctx context.Context, t *trial) error {
	results := make(map[string]string)
	if err := t.readOutput(ctx, func(r *kgo.Record) { results[string(r.Key)] = string(r.Value) }); err != nil {
		return err
	}
	for key, order := range s.orders {
		customer, _, _ := strings.Cut(order, " ")
		if want := order + " " + s.customers[customer]; results[key] != want {
			return fmt.Errorf("the result of %s for %s is %q, expected %q", t.name, key, results[key], want)
		}
	}
	return nil
}
