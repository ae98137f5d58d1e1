package streams

import (
	"bytes"

	"github.com/twmb/murmur3"

	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// JoinForeignKey is an inner foreign-key join (KIP-213). The result has a row, computed by f, for
// each row of left whose foreign key is a key of right. It has the key of the left row, and is
// updated when either row changes. foreignKey returns false for a row that refers to nothing.
//
// The tables may have different partition counts. They exchange updates through two internal
// topics, so a result follows its inputs by two or three commits. Once the inputs stop changing,
// the result equals the join of the two tables, whatever the order of their updates.
//
// Unless it is Materialized, the result may emit a tombstone for a key that it does not have. If a
// left row changes while its previous update is in transit, the newer result is emitted twice
// (ST-78, ST-J12). Windowed tables cannot be joined by foreign key.
func JoinForeignKey[K, L, F, R, O any](
	left Table[K, L],
	right Table[F, R],
	foreignKey func(K, L) (F, bool),
	f func(L, R) O,
	opts ...ForeignKeyJoinOption,
) Table[K, O] {
	f = isolate2(f) // f receives and returns copies
	return joinForeignKey(left, right, false /* leftJoin */, foreignKey, func(l L, r Opt[R]) Opt[O] {
		if !r.ok {
			return None[O]()
		}
		return Some(f(l, r.value))
	}, opts)
}

// LeftJoinForeignKey is like JoinForeignKey, but has a row for every row of left. f receives None
// if the row has no foreign key, or if right has no such key.
func LeftJoinForeignKey[K, L, F, R, O any](
	left Table[K, L],
	right Table[F, R],
	foreignKey func(K, L) (F, bool),
	f func(L, Opt[R]) O,
	opts ...ForeignKeyJoinOption,
) Table[K, O] {
	f = isolate2(f)
	join := func(l L, r Opt[R]) Opt[O] { return Some(f(l, r)) }
	return joinForeignKey(left, right, true /* leftJoin */, foreignKey, join, opts)
}

// foreignKeyJoin describes a foreign-key join. K and L are the key and value types of the left
// table, F and R those of the right table, and O is the type of the result. The join has the nodes,
// topics and formats of Kafka Streams:
//  1. For each change of a left row, the row's task sends a subscription to the partition of the
//     foreign key, and cancels the subscription to the previous foreign key.
//  2. The task of the right row stores the subscription and responds with the row's value. It
//     responds again whenever that row changes.
//  3. The left task joins a response with the current left row, unless the row has a different
//     foreign key by then.
//
// The result converges. The last change of a left row's foreign key always gets a response, and so
// does each later change of that row if it has a match. Step 3 accepts only responses for that
// foreign key. They all come from one task, in the order of the right row's changes. See
// docs/adr/0032 for how this differs from Kafka Streams.
type foreignKeyJoin[K, L, F, R, O any] struct {
	left          Table[K, L]
	right         Table[F, R]
	leftJoin      bool
	foreignKey    func(K, L) Opt[F]
	join          func(L, Opt[R]) Opt[O]
	subscriptions *storeSpec         // the store of step 2
	responder     *node              // the node that responds to new subscriptions
	leftView      *delayedView[K, L] // lets step 3 read the left row as of the response's timestamp; may be nil
	rightView     *delayedView[F, R] // lets step 2 read the right row as of a timestamp; may be nil
	rightTimes    *storeSpec         // nil unless lookups in the result need to know when the right rows expire
	isLookedUp    bool               // a table has a time to live, and an operator looks up the result
	responseTopic string
	name          string // from the Named option
}

func joinForeignKey[K, L, F, R, O any](
	left Table[K, L],
	right Table[F, R],
	leftJoin bool,
	foreignKey func(K, L) (F, bool),
	join func(L, Opt[R]) Opt[O],
	opts []ForeignKeyJoinOption,
) Table[K, O] {
	b := left.b
	o := parseOptions(opts)
	if left.isWindowed() || right.isWindowed() {
		b.addError("cannot join a windowed table by foreign key, because its rows expire: use ToStream and " +
			"ToTable, which keep the rows indefinitely")
	}
	left.keys = requireSerde(b, left.keys, "keys")
	*left.values = requireSerde(b, *left.values, "values")
	right.keys = requireSerde(b, right.keys, "keys")
	*right.values = requireSerde(b, *right.values, "values")
	requireExactOldValues(left) // the old value names the subscription to cancel
	right.enableOldValues(true /* force */)
	j := &foreignKeyJoin[K, L, F, R, O]{
		left:     left,
		right:    right,
		leftJoin: leftJoin,
		join:     join,
		name:     o.name,
		foreignKey: isolate2(func(k K, l L) Opt[F] {
			key, ok := foreignKey(k, l)
			return Opt[F]{key, ok}
		}),
	}
	responses := j.addResponders(j.addSubscriber())
	resolver := j.addNode(processorNode, "SUBSCRIPTION-RESPONSE-RESOLVER-PROCESSOR-", "-subscription-response-resolver")
	// If a downstream operator, such as a lookup, depends on the order of the results, a task
	// processes left updates and responses in timestamp order. Each update would then wait a commit
	// for the earlier responses. Build avoids that by calling addView: the updates no longer wait,
	// and a view hides the later ones from each response.
	resolver.addView = func() { j.leftView = left.addDelayedView(resolver) }
	resolved := newStream[K, O](b, resolver, left.keys, nil /* values */, false /* repartitionRequired */)
	output := j.addNode(processorNode, "OUTPUT-", "-result")
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true}
	if o.store == "" {
		spec.name = b.generateName(foreignKeyPrefix + "OUTPUT-STATE-STORE-")
	}
	result := tableFromStream(resolved, output, spec, o)
	// Build may put a topic before a table, to keep its input from waiting. It must not do so here,
	// because the resolver reads the result and must find its own earlier updates.
	output.offeredDetours = nil
	// If a table has a time to live and the result is looked up, this sets rightTimes and
	// isLookedUp.
	j.offerExpiryTracking(&result)
	responses.addChild(resolver, func(t *taskrunner.Task) func(*Record[[]byte, subscriptionResponse]) {
		return failOnError(t, resolver, j.openResolver(t, responses.node, resolved.out.open(t), result).resolve)
	})
	left.connectReader(resolver)
	left.trackEmittedValues() // a lookup must see the row that the last subscription was sent for
	return result
}

const foreignKeyPrefix = "KTABLE-FK-JOIN-"

// generateName returns the generated name with the given prefix, or the join's name with suffix.
func (j *foreignKeyJoin[K, L, F, R, O]) generateName(prefix, suffix string) string {
	generated := j.left.b.generateName(prefix) // a named join consumes a name index too
	if j.name == "" {
		return generated
	}
	return j.name + suffix
}

// addNode adds a node. The prefix of a processor's generated name follows foreignKeyPrefix.
func (j *foreignKeyJoin[K, L, F, R, O]) addNode(kind nodeKind, prefix, suffix string) *node {
	if kind == processorNode {
		prefix = foreignKeyPrefix + prefix
	}
	n := j.left.b.addNamedNode(kind, j.generateName(prefix, suffix))
	n.hasInternalTopic = kind != processorNode // sources and sinks use internal topics
	return n
}

// addSubscriber adds the nodes that send the subscriptions, and returns the source that reads them.
func (j *foreignKeyJoin[K, L, F, R, O]) addSubscriber() *nodeOutput[F, subscription] {
	b := j.left.b
	topic := j.generateName(foreignKeyPrefix+"SUBSCRIPTION-REGISTRATION-", "-subscription-registration") + "-topic"
	n := j.addNode(processorNode, "SUBSCRIPTION-REGISTRATION-", "-subscription-registration-processor")
	sent := &nodeOutput[F, subscription]{node: n}
	j.left.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, Change[L]]) {
		s := &subscriber[K, L, F]{
			foreignKeyCodec: j.openCodec(t),
			leftJoin:        j.leftJoin,
			values:          bindForInProcessUse(*j.left.values),
			partition:       t.ID.Partition,
			next:            sent.open(t),
			dropped:         t.DropCounters(n.name),
		}
		// With leftView, a response sees the left row as of its own timestamp. An earlier response
		// may thus miss an update, so each update needs a response of its own.
		s.needsResponse = j.leftJoin || j.leftView != nil
		subscribe := failOnError(t, n, s.process)
		if j.isLookedUp {
			// An expired row is deleted when the Grace of its TimeToLive has passed, or at its next
			// update if that is earlier. Its tombstone is sent with that time instead of the
			// expiry. It would otherwise overtake the out-of-order lookups that must still find the
			// row.
			subscribe = withTombstonesAtDeletion(j.left, t, subscribe)
		}
		// The application's headers must not be mistaken for those that the join adds.
		return withReservedHeadersEscaped(subscribe)
	})
	addSink(b, sent, j.addNode(sinkNode, "KTABLE-SINK-", "-subscription-registration-sink"), topic,
		j.right.keys, subscriptionSerde{})
	source := j.addNode(sourceNode, "KTABLE-SOURCE-", "-subscription-registration-source")
	return newMessageSource(b, source, topic, j.right.keys, subscriptionSerde{})
}

// addResponders adds the nodes that respond to subscriptions and to changes of the right table, and
// returns the source that reads the responses.
func (j *foreignKeyJoin[K, L, F, R, O]) addResponders(
	received *nodeOutput[F, subscription],
) *nodeOutput[[]byte, subscriptionResponse] {
	b := j.left.b
	j.subscriptions = &storeSpec{
		name:        j.generateName(foreignKeyPrefix+"SUBSCRIPTION-STATE-STORE-", "-subscription-store"),
		changelog:   true,
		timestamped: true,
	}
	receive := j.addNode(processorNode, "SUBSCRIPTION-PROCESSOR-", "-subscription-receive")
	lookup := j.addNode(processorNode, "SUBSCRIPTION-PROCESSOR-", "-subscription-join-foreign")
	fanOut := j.addNode(processorNode, "SUBSCRIPTION-PROCESSOR-", "-foreign-join-subscription")
	j.responder = lookup
	b.addStore(receive, j.subscriptions)
	b.addStore(fanOut, j.subscriptions)
	j.responseTopic = j.generateName(foreignKeyPrefix+"SUBSCRIPTION-RESPONSE-", "-subscription-response") + "-topic"
	sink := j.addNode(sinkNode, "KTABLE-SINK-", "-subscription-response-sink")
	sink.openRouter = func(*taskrunner.Task) router[[]byte, subscriptionResponse] { return routeResponse }
	addResponder := func(n *node) func(*taskrunner.Task) *responder[F, R] {
		sent := &nodeOutput[[]byte, subscriptionResponse]{node: n}
		// The keys of responses are already serialized, and borrowedBytes passes them through.
		addSink(b, sent, sink, j.responseTopic, borrowedBytes{}, responseSerde{})
		return func(t *taskrunner.Task) *responder[F, R] {
			return &responder[F, R]{
				view:          j.openRightView(t),
				subscriptions: openSubscriptionStore(t, j.subscriptions, receive /* owner */),
				rows:          j.right.openReader(t),
				keys:          bindForStoreKeys(t.Store(j.subscriptions.name), j.right.keys),
				values:        j.responseValues(t),
				next:          sent.open(t),
				sendsRowTimes: j.rightTimes != nil,
				order:         openJoinOrder(t, lookup, n),
				deletions:     j.openRightDeletions(t),
			}
		}
	}
	openLookup := addResponder(lookup)
	openFanOut := addResponder(fanOut)
	// Kafka Streams stores the subscription in receive. Here that node only forwards it to lookup.
	forwarded := &nodeOutput[F, subscription]{node: receive}
	received.addChild(receive, forwarded.open)
	forwarded.addChild(lookup, func(t *taskrunner.Task) func(*Record[F, subscription]) {
		r := openLookup(t)
		if cache, ok := r.rows.(prefetchingReader); ok {
			cache.enablePrefetch(t, received.node) // loads the rows for a batch of subscriptions at once
		}
		return failOnError(t, lookup, r.subscribe)
	})
	j.right.connectReader(lookup)
	j.right.trackEmittedValues() // each later change of the row then causes another response
	j.right.out.addChild(fanOut, func(t *taskrunner.Task) func(*Record[F, Change[R]]) {
		if j.rightView != nil { // the subscribers are notified later, when the view shows the update
			return func(*Record[F, Change[R]]) {}
		}
		notify := failOnError(t, fanOut, openFanOut(t).notifySubscribers)
		if j.isLookedUp {
			notify = withTombstonesAtDeletion(j.right, t, notify)
		}
		return withReservedHeadersEscaped(notify)
	})
	j.offerRightView(fanOut, openFanOut)
	source := j.addNode(sourceNode, "KTABLE-SOURCE-", "-subscription-response-source")
	return newMessageSource[[]byte, subscriptionResponse](b, source, j.responseTopic, borrowedBytes{}, responseSerde{})
}

// failOnError returns a record handler that passes the errors of process to the task.
func failOnError[K, V any](t *taskrunner.Task, n *node, process func(*Record[K, V]) error) func(*Record[K, V]) {
	return func(r *Record[K, V]) {
		if err := process(r); err != nil {
			t.Fail(n.name, err)
		}
	}
}

// responseValues returns the serde for the right values in responses.
func (j *foreignKeyJoin[K, L, F, R, O]) responseValues(t *taskrunner.Task) serde.Serde[R] {
	return serde.Bind(*j.right.values, serde.Context{
		Topic: t.TopicName(j.responseTopic, true /* internal */),
		Usage: serde.Repartition,
	})
}

// foreignKeyCodec extracts foreign keys in a task of the left table, and encodes both keys as the
// subscription store has them.
type foreignKeyCodec[K, L, F any] struct {
	extract     func(K, L) Opt[F]
	primaryKeys serde.Serde[K]
	foreignKeys serde.Serde[F]
}

func (j *foreignKeyJoin[K, L, F, R, O]) openCodec(t *taskrunner.Task) foreignKeyCodec[K, L, F] {
	changelog := t.TopicName(j.subscriptions.name+"-changelog", true /* internal */)
	c := serde.Context{Topic: changelog, Key: true, Usage: serde.Store}
	return foreignKeyCodec[K, L, F]{j.foreignKey, serde.Bind(j.left.keys, c), serde.Bind(j.right.keys, c)}
}

// foreignKeyOf returns the foreign key of a row, and sets *prefix to the prefix that the store keys
// of its subscriptions share. The prefix is empty if the row is absent or has no foreign key.
func (c *foreignKeyCodec[K, L, F]) foreignKeyOf(key K, row Opt[L], prefix *[]byte) (foreign Opt[F], err error) {
	*prefix = (*prefix)[:0]
	if row.ok {
		foreign = c.extract(key, row.value)
	}
	if foreign.ok {
		*prefix, err = appendSubscriptionPrefix(*prefix, c.foreignKeys, foreign.value)
	}
	return foreign, err
}

// subscriber turns the changes of the left table into subscriptions (ST-79).
type subscriber[K, L, F any] struct {
	foreignKeyCodec[K, L, F]
	leftJoin                  bool
	needsResponse             bool // to each update, also if its foreign key is unchanged and has no match
	values                    serde.Serde[L]
	partition                 int32
	next                      func(*Record[F, subscription])
	dropped                   *taskrunner.DropCounters
	out                       Record[F, subscription]
	oldPrefix, newPrefix, buf []byte // scratch
}

func (s *subscriber[K, L, F]) process(r *Record[K, Change[L]]) error {
	oldKey, err := s.foreignKeyOf(r.Key, r.Value.Old, &s.oldPrefix)
	if err != nil {
		return err
	}
	newKey, err := s.foreignKeyOf(r.Key, r.Value.New, &s.newPrefix)
	if err != nil {
		return err
	}
	message := subscription{partition: s.partition}
	if row, ok := r.Value.New.Get(); ok {
		if s.buf, err = s.values.Append(s.buf[:0], row); err != nil {
			return err
		}
		message.hash = hashValue(s.buf)
	}
	if s.buf, err = s.primaryKeys.Append(s.buf[:0], r.Key); err != nil {
		return err
	}
	message.primaryKey = s.buf
	send := func(to Opt[F], what instruction) {
		message.instruction = what
		s.out = Record[F, subscription]{
			Key:       to.value,
			NullKey:   !to.ok,
			Value:     message,
			Timestamp: r.Timestamp,
			Headers:   r.Headers,
		}
		s.next(&s.out)
	}
	if !newKey.ok && !s.leftJoin {
		if r.Value.New.ok {
			s.dropped.NullForeignKey()
		}
		if oldKey.ok {
			send(oldKey, unsubscribeAndRespond)
		}
		return nil
	}
	moved := !bytes.Equal(s.oldPrefix, s.newPrefix)
	if oldKey.ok && moved {
		send(oldKey, unsubscribe)
	}
	if !moved && !s.needsResponse {
		// This gets no response if the right row is absent.
		send(newKey, subscribeIfPresent)
	} else if r.Value.New.ok || r.Value.Old.ok {
		send(newKey, subscribe) // with a null key, it only asks for an empty response
	}
	return nil
}

// hashValue returns the hash by which Kafka Streams recognizes a left value.
func hashValue(value []byte) Opt[valueHash] {
	const seed = 104729 // the default seed of Kafka's Murmur3
	high, low := murmur3.SeedSum128(seed, seed, value)
	return Some(valueHash{high, low})
}
