package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// listRetryTimeout is the time after which askCoordinators starts no further attempt.
const listRetryTimeout = 10 * time.Second

// ErrIncompleteList means that a list lacks the groups or transactions of a coordinator partition
// without a leader. It accompanies the entries of the other partitions, which may be shown. The
// absence of an entry proves nothing then.
var ErrIncompleteList = errors.New("the list is incomplete")

// errCoordinatorsChanged means that a list may lack a partition because its leader has changed.
var errCoordinatorsChanged = errors.New("the coordinators have changed while they were asked")

// IsUsableList reports whether a list that was returned with err has entries that may be shown.
func IsUsableList(err error) bool { return err == nil || errors.Is(err, ErrIncompleteList) }

// askCoordinators calls ask for each broker that leads a partition of an internal topic, and joins
// the results. If one fails, it starts again with new metadata: a silent broker loses its leaderships
// long before it is fenced, and its successors then have its part of the list.
//
// As in Kafka, a broker lists the partitions that it leads and says nothing about the others. So only
// the metadata shows whether the list is complete. If it is not, the error wraps ErrIncompleteList.
func askCoordinators[T any](
	ctx context.Context, cl *Client, topic string, ask func(context.Context, *kgo.Broker, int32) ([]T, error),
) ([]T, error) {
	var list []T
	var lastErr error                            // of the last attempt
	timeout := cl.allowForDistance(probeTimeout) // the time after which a broker counts as unreachable
	err := RetryFor(ctx, listRetryTimeout, func() error {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		list, lastErr = askCoordinatorsOnce(limited, cl, topic, ask)
		if limited.Err() != nil {
			timeout *= 2 // the list may just be long
		}
		code, isKafkaError := errors.AsType[*kerr.Error](lastErr)
		if errors.Is(lastErr, ErrIncompleteList) || (isKafkaError && !code.Retriable) {
			return nil // ends the retries
		}
		return lastErr
	})
	return list, cmp.Or(err, lastErr)
}

func askCoordinatorsOnce[T any](
	ctx context.Context, cl *Client, topic string, ask func(context.Context, *kgo.Broker, int32) ([]T, error),
) ([]T, error) {
	view, err := cl.findCoordinators(ctx, topic)
	if err != nil {
		return nil, Translate(err)
	}
	brokers := view.brokersToAsk()
	lists := make([][]T, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			broker := cl.Kafka.Broker(int(id))
			errs[i] = view.whileLeading(ctx, broker, id, func() (err error) {
				lists[i], err = ask(ctx, broker, id)
				return err
			})
			// Without the internal topic, no broker is a coordinator, so a timeout hides nothing.
			if view.isAbsent && ctx.Err() != nil {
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
	return slices.Concat(lists...), view.checkAllLed()
}

// ListTransactions returns the transactional IDs in the given states, or all if there are none. The
// result may come with ErrIncompleteList.
func (cl *Client) ListTransactions(ctx context.Context, states []string) (kadm.ListedTransactions, error) {
	return cl.listTransactions(ctx, txnFilter{states: states})
}

// ListTransactionsOf is like ListTransactions for the transactional IDs that have one of the producer IDs.
func (cl *Client) ListTransactionsOf(ctx context.Context, producers []int64) (kadm.ListedTransactions, error) {
	return cl.listTransactions(ctx, txnFilter{producers: producers})
}

// txnFilter selects transactional IDs. A zero field selects all.
type txnFilter struct {
	states    []string
	producers []int64
	olderThan time.Duration // by the coordinator's clock (KIP-994)
}

func (cl *Client) listTransactions(ctx context.Context, filter txnFilter) (kadm.ListedTransactions, error) {
	ask := func(ctx context.Context, broker *kgo.Broker, id int32) (list []kadm.ListedTransaction, err error) {
		req := kmsg.NewPtrListTransactionsRequest()
		req.StateFilters = filter.states
		req.ProducerIDFilters = filter.producers
		if filter.olderThan > 0 {
			req.DurationFilterMillis = filter.olderThan.Milliseconds()
		}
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

// coordinatorView is what one broker knows about the leaders of an internal topic.
type coordinatorView struct {
	topic    string
	isAbsent bool                 // the topic does not exist
	isHidden bool                 // the user may not describe it
	leaders  map[int32]leadership // by partition; empty if the topic is absent or the user may not describe it
	brokers  []int32              // all live ones
}

type leadership struct {
	broker int32 // negative for none
	epoch  int32
}

// findCoordinators returns the view of the first bootstrap broker, which is known to have responded. It
// does not ask again for a topic that is hidden from the user, because each denial enters the audit log.
func (cl *Client) findCoordinators(ctx context.Context, topic string) (coordinatorView, error) {
	cl.mu.Lock()
	isHidden := cl.mu.hiddenTopics[topic]
	cl.mu.Unlock()
	if isHidden {
		return readCoordinators(ctx, cl.seed(), "" /* topic */)
	}
	view, err := readCoordinators(ctx, cl.seed(), topic)
	if view.isHidden {
		cl.mu.Lock()
		cl.mu.hiddenTopics[topic] = true
		cl.mu.Unlock()
	}
	return view, err
}

// readCoordinators returns one broker's view, and bypasses the client's metadata cache. Without a topic,
// the view has only the brokers.
func readCoordinators(ctx context.Context, from *kgo.Broker, topic string) (coordinatorView, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all
	if topic != "" {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return coordinatorView{}, err
	}
	v := coordinatorView{topic: topic, leaders: map[int32]leadership{}}
	for _, t := range resp.Topics {
		v.isAbsent = t.ErrorCode == kerr.UnknownTopicOrPartition.Code
		v.isHidden = t.ErrorCode == kerr.TopicAuthorizationFailed.Code
		for _, p := range t.Partitions {
			v.leaders[p.Partition] = leadership{broker: p.Leader, epoch: p.LeaderEpoch}
		}
	}
	for _, b := range resp.Brokers {
		v.brokers = append(v.brokers, b.NodeID)
	}
	return v, nil
}

// brokersToAsk returns the leaders, or all brokers if the partitions are unknown.
func (v coordinatorView) brokersToAsk() []int32 {
	if len(v.leaders) == 0 {
		return slices.Sorted(slices.Values(v.brokers))
	}
	var brokers []int32
	for _, l := range v.leaders {
		if l.broker >= 0 {
			brokers = append(brokers, l.broker)
		}
	}
	slices.Sort(brokers)
	return slices.Compact(brokers)
}

// whileLeading calls ask. It fails unless the broker itself confirms its leaderships in v both before
// and after that. A broker that has lost one, or does not know of it yet, omits the partition.
func (v coordinatorView) whileLeading(ctx context.Context, broker *kgo.Broker, id int32, ask func() error) error {
	if len(v.leaders) == 0 {
		return ask()
	}
	if err := v.confirmLeaderships(ctx, broker, id); err != nil {
		return err
	}
	if err := ask(); err != nil {
		return err
	}
	return v.confirmLeaderships(ctx, broker, id)
}

func (v coordinatorView) confirmLeaderships(ctx context.Context, broker *kgo.Broker, id int32) error {
	own, err := readCoordinators(ctx, broker, v.topic)
	if err != nil {
		return err
	}
	for partition, l := range v.leaders {
		if l.broker == id && own.leaders[partition] != l {
			return errCoordinatorsChanged
		}
	}
	return nil
}

// checkAllLed returns an error that wraps ErrIncompleteList if a partition has no leader.
func (v coordinatorView) checkAllLed() error {
	var leaderless int64
	for _, l := range v.leaders {
		if l.broker < 0 {
			leaderless++
		}
	}
	if leaderless == 0 {
		return nil
	}
	entries := "groups"
	if v.topic == ident.TransactionTopic {
		entries = "transactions"
	}
	return &Error{
		Message: fmt.Sprintf("the list of %s is incomplete: there is no leader for %s of %s",
			entries, humanize.Plural(leaderless, "partition"), v.topic),
		Hint: "show the cause with: moldau cluster health",
		Err:  ErrIncompleteList,
	}
}
