package streams

import (
	"bytes"

	"github.com/twmb/murmur3"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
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
	// A table's supplier says how its rows are read, and whether they come from a window store.
	if left.supplierForChild().windowed || right.supplierForChild().windowed {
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
	// Build calls this if the left table should not wait for the responses. The view then hides the
	// table's later updates from each response.
	resolver.addView = func() { j.leftView = left.addDelayedView(resolver) }
	resolved := newStream[K, O](b, resolver, left.keys, nil /* values */, false /* repartitionRequired */)
	output := j.addNode(processorNode, "OUTPUT-", "-result")
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true}
	if o.store == "" {
		spec.name = b.generateName(foreignKeyPrefix + "OUTPUT-STATE-STORE-")
	}
	result := tableFromStream(resolved, output, spec, o)
	output.offeredDetours = nil // the resolver reads the result, so no topic may come between them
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
	n.internal = kind != processorNode // sources and sinks use internal topics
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
			values:          transient(*j.left.values),
			partition:       t.ID.Partition,
			next:            sent.open(t),
			dropped:         t.DropCounters(n.name),
		}
		// With leftView, a response sees the left row as of its own timestamp. An earlier response
		// may thus miss an update, so each update needs a response of its own.
		s.needsResponse = j.leftJoin || j.leftView != nil
		subscribe := failOnError(t, n, s.process)
		if j.isLookedUp {
			// The tombstone of an expired row is stamped with the end of its grace period instead
			// of its expiry. Lookups that are out of order by up to that period then still precede
			// it.
			subscribe = atEffectiveTime(j.left, t, subscribe)
		}
		return withEscapedHeaders(subscribe)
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
				subscriptions: openSubscriptionStore(t, j.subscriptions, receive.index),
				rows:          j.right.openReader(t),
				keys:          storeKeys(t.Store(j.subscriptions.name), j.right.keys),
				values:        j.responseValues(t),
				next:          sent.open(t),
				sendsRowTimes: j.rightTimes != nil,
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
		if cache, ok := r.rows.(*entryCache[F, R]); ok {
			cache.enablePrefetch(t, received.node) // loads the rows for a batch of subscriptions at once
		}
		return failOnError(t, lookup, r.subscribe)
	})
	j.right.connectReader(lookup)
	j.right.trackEmittedValues() // each later change of the row then causes another response
	j.right.out.addChild(fanOut, func(t *taskrunner.Task) func(*Record[F, Change[R]]) {
		if j.rightView != nil { // the markers of the view notify the subscribers instead
			return func(*Record[F, Change[R]]) {}
		}
		notify := failOnError(t, fanOut, openFanOut(t).notifySubscribers)
		if j.isLookedUp {
			notify = atEffectiveTime(j.right, t, notify)
		}
		return withEscapedHeaders(notify)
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

// responder sends the rows of the right table to their subscribers, in one task.
type responder[F, R any] struct {
	subscriptions *subscriptionStore
	rows          tableReader[F, R]
	view          *taskView[F, R] // hides the latest updates of rows; may be nil
	keys          serde.Serde[F]
	values        serde.Serde[R]
	sendsRowTimes bool          // a header has the right row's timestamp, from which the row expires
	deletions     *rowDeletions // nil unless the rows expire and the result is looked up
	next          func(*Record[[]byte, subscriptionResponse])
	out           Record[[]byte, subscriptionResponse]
	prefix, value []byte // scratch
}

// subscribe stores or deletes a subscription, and responds to it.
func (res *responder[F, R]) subscribe(r *Record[F, subscription]) (err error) {
	if r.NullValue {
		return errInvalidSubscription
	}
	var row Opt[R]
	var rowTime moldau.Timestamp
	ts := r.Timestamp
	res.prefix = res.prefix[:0]
	if !r.NullKey {
		if res.prefix, err = appendSubscriptionPrefix(res.prefix, res.keys, r.Key); err != nil {
			return err
		}
		res.subscriptions.apply(res.prefix, r.Value, ts)
		if r.Value.instruction == unsubscribe {
			return nil
		}
		if row, rowTime, err = res.rowAt(r.Key, ts); err != nil {
			return err
		}
		res.countIfLate(r, row, rowTime)
		if row.ok {
			ts = max(ts, rowTime)
		} else if r.Value.instruction == subscribeIfPresent {
			return nil
		}
	}
	if r.Value.instruction == unsubscribeAndRespond {
		row = None[R]()
		res.prefix = res.prefix[:0]
	}
	if err := res.prepareResponse(row, rowTime, r.Headers); err != nil {
		return err
	}
	res.out.Timestamp = ts
	res.respond(r.Value)
	return nil
}

// rowAt returns the right row for a record with the timestamp ts, and the row's own timestamp. A view
// does not know that, and returns ts instead.
func (res *responder[F, R]) rowAt(key F, ts moldau.Timestamp) (Opt[R], moldau.Timestamp, error) {
	if res.view != nil {
		row, hasPending, err := res.view.replacedRow(key, ts)
		if hasPending || err != nil {
			return row, ts, err
		}
	}
	// Read the value that the table last emitted, not a newer one in its cache.
	return res.rows.get(key, true /* emitted */)
}

// notifySubscribers sends a change of a right row to all of its subscribers.
func (res *responder[F, R]) notifySubscribers(r *Record[F, Change[R]]) (err error) {
	if res.prefix, err = appendSubscriptionPrefix(res.prefix[:0], res.keys, r.Key); err != nil {
		return err
	}
	if err := res.prepareResponse(r.Value.New, r.Timestamp, r.Headers); err != nil {
		return err
	}
	res.out.Timestamp = r.Timestamp
	return res.subscriptions.each(res.prefix, res.respond)
}

// prepareResponse sets the value and the headers of res.out for the foreign key in res.prefix.
func (res *responder[F, R]) prepareResponse(row Opt[R], rowTime moldau.Timestamp, headers []Header) (err error) {
	res.out.Headers = append(res.out.Headers[:0], headers...)
	if res.sendsRowTimes && row.ok {
		res.out.Headers = appendTimeHeader(res.out.Headers, rowTimeHeader, rowTime)
	}
	res.out.Headers = append(res.out.Headers, Header{Key: foreignKeyHeader, Value: res.prefix})
	res.value = res.value[:0]
	if row.ok {
		res.value, err = res.values.Append(res.value, row.value)
	}
	res.out.Value.value = res.value
	// An empty value would read as an absent row, so another header key marks it.
	if row.ok && len(res.value) == 0 {
		res.out.Headers[len(res.out.Headers)-1].Key = foreignKeyHeaderEmptyValue
	}
	return err
}

func (res *responder[F, R]) respond(to subscription) {
	res.out.Key = to.primaryKey
	res.out.Value.hash = to.hash
	res.out.Value.partition = to.partition
	res.next(&res.out)
}

// routeResponse sends a response to the partition that the subscription came from.
func routeResponse(r *Record[[]byte, subscriptionResponse], to *taskrunner.Topic, raw *record.Record) error {
	if r.Value.partition == unknownPartition { // from Kafka Streams before 3.4; hash the key instead
		to.Send(raw)
		return nil
	}
	return to.SendTo(int(r.Value.partition), raw)
}

// responseResolver joins the responses with the left rows, in one task.
type responseResolver[K, L, F, R, O any] struct {
	foreignKeyCodec[K, L, F]
	task        *taskrunner.Task
	leftRow     rowLookup[K, L]
	resultStore *storeSpec
	results     *entryCache[K, O]    // nil if the result is not materialized
	rightTimes  *entryCache[K, bool] // nil unless lookups need to know when the right rows expire
	leftValues  serde.Serde[L]
	rightValues serde.Serde[R]
	join        func(L, Opt[R]) Opt[O]
	next        func(*Record[K, O])
	out         Record[K, O]
	buf         []byte // scratch
}

func (j *foreignKeyJoin[K, L, F, R, O]) openResolver(
	t *taskrunner.Task, source *node, next func(*Record[K, O]), result Table[K, O],
) *responseResolver[K, L, F, R, O] {
	rows := j.left.openReader(t)
	emittedRow := func(key K, _ moldau.Timestamp) (Opt[L], error) {
		row, _, err := rows.get(key, true /* emitted */)
		return row, err
	}
	s := &responseResolver[K, L, F, R, O]{
		foreignKeyCodec: j.openCodec(t),
		task:            t,
		leftRow:         j.leftView.openUpdateLookup(t, emittedRow),
		resultStore:     result.store,
		rightTimes:      j.openRightTimes(t, result.out.node),
		leftValues:      transient(*j.left.values),
		rightValues:     j.responseValues(t),
		join:            j.join,
		next:            next,
	}
	// Load the left rows for a batch of responses at once. That needs equal key bytes in the topic
	// and in the store, so it is skipped for a serde whose encoding depends on the topic (a
	// binder).
	if cache, ok := rows.(*entryCache[K, L]); ok && !isBinder(j.left.keys) {
		cache.enablePrefetch(t, source)
	}
	if result.isMaterialized() {
		s.results = result.openCache(t)
	}
	return s
}

func (rr *responseResolver[K, L, F, R, O]) resolve(r *Record[[]byte, subscriptionResponse]) error {
	key, err := decodeLossless(rr.primaryKeys, r.Key)
	if err != nil {
		return err
	}
	left, err := rr.leftRow(key, r.Timestamp)
	if err != nil {
		return err
	}
	headers, internal := cutInternalHeaders(r.Headers)
	receiveExpiry(rr.task, rr.resultStore, internal.expiry)
	current, err := rr.isCurrent(key, left, internal.foreignKey, r.Value.hash)
	if err != nil {
		return err
	}
	if !current {
		return nil
	}
	var result Opt[O]
	if left.ok {
		right := Opt[R]{ok: len(r.Value.value) > 0 || internal.isEmptyRow}
		if right.ok {
			if right.value, err = decodeLossless(rr.rightValues, r.Value.value); err != nil {
				return err
			}
		}
		result = rr.join(left.value, right)
	}
	// Only the timestamp of this entry matters. It tells lookups when the right row expires.
	if rr.rightTimes != nil {
		entry := Opt[bool]{ok: result.ok && internal.rowTime.ok}
		if _, err := rr.rightTimes.replace(key, entry, internal.rowTime.value); err != nil {
			return err
		}
	}
	if !result.ok && rr.results != nil {
		previous, _, err := rr.results.get(key, false /* emitted */)
		if err != nil {
			return err
		}
		if !previous.ok {
			return nil // there is no row to delete
		}
	}
	rr.out = Record[K, O]{
		Key:       key,
		Value:     result.value,
		NullValue: !result.ok,
		Timestamp: r.Timestamp,
		Headers:   headers,
	}
	rr.next(&rr.out)
	return nil
}

// decodeLossless decodes a part of a response. Config.OnFailure cannot skip the response if that fails.
func decodeLossless[T any](s serde.Serde[T], b []byte) (v T, err error) {
	err = taskrunner.DecodeLossless(func() (err error) {
		v, err = s.Decode(b)
		return err
	})
	return v, err
}

// isCurrent reports whether a response is for the current foreign key of the left row. prefix is
// the encoded foreign key from the response's header. Kafka Streams does not send that header, so
// its responses are recognized by the hash of the left value.
func (rr *responseResolver[K, L, F, R, O]) isCurrent(
	key K, left Opt[L], prefix Opt[[]byte], hash Opt[valueHash],
) (_ bool, err error) {
	switch {
	case prefix.ok:
		_, err = rr.foreignKeyOf(key, left, &rr.buf)
		return err == nil && bytes.Equal(rr.buf, prefix.value), err
	case left.ok:
		rr.buf, err = rr.leftValues.Append(rr.buf[:0], left.value)
		return err == nil && hashValue(rr.buf) == hash, err
	}
	return !hash.ok, nil
}
