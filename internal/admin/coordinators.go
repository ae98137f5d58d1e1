package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/ident"
)

// listRetryTimeout is the time after which askCoordinators starts no further attempt.
const listRetryTimeout = 10 * time.Second

// askCoordinators calls ask for each broker that leads a partition of an internal topic, and joins
// the results. If one fails, it starts again with new metadata: a silent broker loses its leaderships
// long before it is fenced, and its successors then have its part of the list.
func askCoordinators[T any](
	ctx context.Context, cl *Client, topic string, ask func(context.Context, *kgo.Broker, int32) ([]T, error),
) ([]T, error) {
	var list []T
	var lastErr error       // of the last attempt
	timeout := probeTimeout // the time after which a broker counts as unreachable
	// retryFor repeats the function while it returns an error.
	err := retryFor(ctx, listRetryTimeout, func() error {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		list, lastErr = askCoordinatorsOnce(limited, cl, topic, ask)
		if limited.Err() != nil {
			timeout *= 2 // the list may just be long
		}
		if code, ok := errors.AsType[*kerr.Error](lastErr); ok && !code.Retriable {
			return nil // ends the retries
		}
		return lastErr
	})
	return list, cmp.Or(err, lastErr)
}

func askCoordinatorsOnce[T any](
	ctx context.Context, cl *Client, topic string, ask func(context.Context, *kgo.Broker, int32) ([]T, error),
) ([]T, error) {
	brokers, isAbsent, err := cl.coordinatorsOf(ctx, topic)
	if err != nil {
		return nil, Translate(err)
	}
	lists := make([][]T, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			lists[i], errs[i] = ask(ctx, cl.kafka.Broker(int(id)), id)
			// Without the internal topic, no broker is a coordinator, so a timeout hides nothing.
			if isAbsent && ctx.Err() != nil {
				errs[i] = nil
			}
			if errs[i] != nil {
				errs[i] = fmt.Errorf("broker %d: %w", id, Translate(errs[i]))
			}
		})
	}
	wg.Wait()
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	return slices.Concat(lists...), nil
}

// ListTransactions returns the transactional IDs in the given states, or all if there are none.
func (cl *Client) ListTransactions(ctx context.Context, states []string) (kadm.ListedTransactions, error) {
	ask := func(ctx context.Context, broker *kgo.Broker, id int32) (list []kadm.ListedTransaction, err error) {
		req := kmsg.NewPtrListTransactionsRequest()
		req.StateFilters = states
		resp, err := req.RequestWith(ctx, broker)
		if err != nil {
			return nil, err
		}
		for _, t := range resp.TransactionStates {
			list = append(list, kadm.ListedTransaction{
				Coordinator: id,
				TxnID:       t.TransactionalID,
				ProducerID:  t.ProducerID,
				State:       t.TransactionState,
			})
		}
		return list, kerr.ErrorForCode(resp.ErrorCode)
	}
	list, err := askCoordinators(ctx, cl, ident.TransactionTopic, ask)
	byID := kadm.ListedTransactions{}
	for _, t := range list {
		byID[t.TxnID] = t
	}
	return byID, err
}

// coordinatorsOf returns the leaders of an internal topic, or all brokers if the topic does not
// exist (isAbsent) or the user may not describe it.
//
// It bypasses the client's metadata cache. franz-go 1.22 would keep the topic's error there, and then
// return it in the list of all topics (findings/franz-go-lists-topics-that-do-not-exist.sh).
func (cl *Client) coordinatorsOf(ctx context.Context, topic string) (brokers []int32, isAbsent bool, err error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	// The seed is the first bootstrap broker, which is known to have responded.
	resp, err := req.RequestWith(ctx, cl.seed())
	if err != nil {
		return nil, false, err
	}
	leaders := map[int32]bool{}
	partitions := 0
	for _, t := range resp.Topics {
		isAbsent = t.ErrorCode == kerr.UnknownTopicOrPartition.Code
		partitions += len(t.Partitions)
		for _, p := range t.Partitions {
			if p.Leader >= 0 { // no broker can list the groups or transactions of a leaderless partition
				leaders[p.Leader] = true
			}
		}
	}
	if partitions == 0 {
		for _, b := range resp.Brokers {
			leaders[b.NodeID] = true
		}
	}
	return slices.Sorted(maps.Keys(leaders)), isAbsent, nil
}
