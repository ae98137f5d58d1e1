package operator

import (
	"bytes"
	"cmp"

	"github.com/twmb/murmur3"

	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// JoinForeignKey implements streams.JoinForeignKey.
func JoinForeignKey(left, right *Table, foreignKey OptionalMapper, f Joiner, valueType data.Type, o *Options) *Table {
	return joinForeignKey(left, right, false /* leftJoin */, foreignKey, innerLookup(f), valueType, o)
}

// LeftJoinForeignKey implements streams.LeftJoinForeignKey.
func LeftJoinForeignKey(
	left, right *Table, foreignKey OptionalMapper, f LeftJoiner, valueType data.Type, o *Options,
) *Table {
	return joinForeignKey(left, right, true /* leftJoin */, foreignKey, leftLookup(f), valueType, o)
}

// foreignKeyJoin describes a foreign-key join. The join has the nodes, topics and formats of
// Kafka Streams:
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
// docs/internals/tables.md for how this differs from Kafka Streams.
type foreignKeyJoin struct {
	left          *Table
	right         *Table
	leftJoin      bool
	foreignKey    OptionalMapper
	join          lookupJoiner
	subscriptions *plan.Store // the store of step 2
	responseTopic string
	op            *plan.Scope
}

func joinForeignKey(
	left, right *Table,
	leftJoin bool,
	foreignKey OptionalMapper,
	join lookupJoiner,
	valueType data.Type,
	o *Options,
) *Table {
	b := left.b
	if left.isWindowed() || right.isWindowed() {
		b.AddError("cannot join a windowed table by foreign key, because its rows expire: use ToStream and " +
			"ToTable, which keep the rows indefinitely")
	}
	left.keys = b.RequireSerde(left.keys, "keys")
	left.values = b.RequireSerde(left.values, "values")
	right.keys = b.RequireSerde(right.keys, "keys")
	right.values = b.RequireSerde(right.values, "values")
	requireExactOldValues(left) // the old value names the subscription to cancel
	right.enableOldValues(true /* force */)
	j := &foreignKeyJoin{
		left:       left,
		right:      right,
		leftJoin:   leftJoin,
		join:       join,
		op:         b.NewScope("fk-join", o.Names, b.OriginOf(left.out.node), b.OriginOf(right.out.node)),
		foreignKey: foreignKey,
	}
	responses := j.addResponders(j.addSubscriber())
	resolver := j.addNode(plan.ProcessorNode, "-subscription-response-resolver")
	resolved := newStream(b, resolver, left.keys, data.MissingSerde(valueType), false /* repartitionRequired */)
	output := j.addNode(plan.ProcessorNode, "-result")
	spec := &plan.Store{Name: cmp.Or(o.Store, output.Name), Changelog: !o.WithoutChangelog, Timestamped: true}
	result := tableFromStream(resolved, output, spec, o)
	responses.addChild(resolver, func(t *taskrunner.Task) func(*data.Message[subscriptionResponse]) {
		return failOnError(t, resolver, j.openResolver(t, responses.node, resolved.out.open(t), result).resolve)
	})
	left.connectReader(resolver)
	left.trackEmittedValues() // a lookup must see the row that the last subscription was sent for
	return result
}

// addNode adds a node with the join's name and suffix.
func (j *foreignKeyJoin) addNode(kind plan.Kind, suffix string) *plan.Node {
	n := j.op.AddNode(kind, j.op.Name+suffix)
	n.HasInternalTopic = kind != plan.ProcessorNode // sources and sinks use internal topics
	return n
}

// addSubscriber adds the nodes that send the subscriptions, and returns the source that reads them.
func (j *foreignKeyJoin) addSubscriber() *nodeOutput[subscription] {
	b := j.left.b
	topic := partName(j.op.Name, "-subscription-registration-topic")
	n := j.addNode(plan.ProcessorNode, "-subscription-registration-processor")
	sent := &nodeOutput[subscription]{node: n}
	n.LendRecords()
	j.left.out.addChild(n, func(t *taskrunner.Task) func(*data.Update) {
		s := &subscriber{
			foreignKeyCodec: j.openCodec(t),
			leftJoin:        j.leftJoin,
			values:          data.BindForInProcessUse(j.left.values),
			partition:       t.ID.Partition,
			next:            sent.open(t),
			dropped:         t.DropCounters(n.Name),
		}
		// The application's headers must not be mistaken for those that the join adds.
		return withReservedHeadersEscaped(failOnError(t, n, s.process))
	})
	addSink(b, sent, j.addNode(plan.SinkNode, "-subscription-registration-sink"), topic,
		j.right.keys, subscriptionSerde{})
	source := j.addNode(plan.SourceNode, "-subscription-registration-source")
	messages := newMessageSource(b, source, topic, j.right.keys, subscriptionSerde{})
	source.Source.UserHeaders = userHeaders
	return messages
}

// addResponders adds the nodes that respond to subscriptions and to changes of the right table, and
// returns the source that reads the responses.
func (j *foreignKeyJoin) addResponders(received *nodeOutput[subscription]) *nodeOutput[subscriptionResponse] {
	b := j.left.b
	j.subscriptions = &plan.Store{
		Name:        partName(j.op.Name, "-subscription-store"),
		Changelog:   true,
		Timestamped: true,
	}
	receive := j.addNode(plan.ProcessorNode, "-subscription-receive")
	lookup := j.addNode(plan.ProcessorNode, "-subscription-join-foreign")
	fanOut := j.addNode(plan.ProcessorNode, "-foreign-join-subscription")
	b.AddStore(receive, j.subscriptions)
	b.AddStore(fanOut, j.subscriptions)
	j.responseTopic = partName(j.op.Name, "-subscription-response-topic")
	sink := j.addNode(plan.SinkNode, "-subscription-response-sink")
	sink.Operator = routedSink[subscriptionResponse](func(*taskrunner.Task) router[subscriptionResponse] {
		return routeResponse
	})
	addResponder := func(n *plan.Node) func(*taskrunner.Task) *responder {
		sent := &nodeOutput[subscriptionResponse]{node: n}
		// The keys of responses are already serialized, and borrowedBytes passes them through.
		addSink(b, sent, sink, j.responseTopic, borrowedBytes{}, responseSerde{})
		return func(t *taskrunner.Task) *responder {
			return &responder{
				subscriptions: openSubscriptionStore(t, j.subscriptions, receive /* owner */),
				rows:          j.right.openReader(t),
				keys:          cache.BindKeys(t.Store(j.subscriptions.Name), j.right.keys),
				values:        j.responseValues(t),
				next:          sent.open(t),
			}
		}
	}
	openLookup := addResponder(lookup)
	openFanOut := addResponder(fanOut)
	// Kafka Streams stores the subscription in receive. Here that node only forwards it to lookup.
	forwarded := &nodeOutput[subscription]{node: receive}
	received.addChild(receive, forwarded.open)
	forwarded.addChild(lookup, func(t *taskrunner.Task) func(*data.Message[subscription]) {
		r := openLookup(t)
		if rows, ok := r.rows.(taskrunner.Prefetcher); ok {
			enablePrefetch(t, received.node, rows) // loads the rows for a batch of subscriptions at once
		}
		return failOnError(t, lookup, r.subscribe)
	})
	j.right.connectReader(lookup)
	j.right.trackEmittedValues() // each later change of the row then causes another response
	j.right.out.addChild(fanOut, func(t *taskrunner.Task) func(*data.Update) {
		notify := failOnError(t, fanOut, openFanOut(t).notifySubscribers)
		return withReservedHeadersEscaped(notify)
	})
	source := j.addNode(plan.SourceNode, "-subscription-response-source")
	messages := newMessageSource(b, source, j.responseTopic,
		borrowedBytes{}, responseSerde{})
	source.Source.IsRouted = true
	source.Source.UserHeaders = userHeaders
	return messages
}

// responseValues returns the serde for the right values in responses.
func (j *foreignKeyJoin) responseValues(t *taskrunner.Task) data.Serde {
	return serde.Bind(j.right.values, serde.Context{
		Topic: t.TopicName(j.responseTopic, true /* internal */),
		Usage: serde.Repartition,
	})
}

// foreignKeyCodec extracts foreign keys in a task of the left table, and encodes both keys as the
// subscription store has them.
type foreignKeyCodec struct {
	extract     OptionalMapper
	primaryKeys data.Serde
	foreignKeys data.Serde
}

func (j *foreignKeyJoin) openCodec(t *taskrunner.Task) foreignKeyCodec {
	changelog := t.TopicName(j.subscriptions.Name+"-changelog", true /* internal */)
	c := serde.Context{Topic: changelog, Key: true, Usage: serde.Store}
	return foreignKeyCodec{j.foreignKey, serde.Bind(j.left.keys, c), serde.Bind(j.right.keys, c)}
}

// foreignKeyOf returns the foreign key of a row, and sets *prefix to the prefix that the store keys
// of its subscriptions share. The prefix is empty if the row is absent or has no foreign key.
func (c *foreignKeyCodec) foreignKeyOf(
	key data.Value, row data.Optional, prefix *[]byte,
) (foreign data.Optional, err error) {
	*prefix = (*prefix)[:0]
	if row.OK {
		foreign = c.extract(key, row.Value)
	}
	if foreign.OK {
		*prefix, err = appendSubscriptionPrefix(*prefix, c.foreignKeys, foreign.Value)
	}
	return foreign, err
}

// subscriber turns the changes of the left table into subscriptions (ST-79).
type subscriber struct {
	foreignKeyCodec
	leftJoin                  bool
	values                    data.Serde
	partition                 int32
	next                      func(*data.Message[subscription])
	dropped                   *taskrunner.DropCounters
	out                       data.Message[subscription]
	oldPrefix, newPrefix, buf []byte // scratch
}

func (s *subscriber) process(r *data.Update) error {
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
	send := func(to data.Optional, what instruction) {
		message.instruction = what
		s.out = data.Message[subscription]{
			Key:       to.Value,
			NullKey:   !to.OK,
			Value:     message,
			Timestamp: r.Timestamp,
			Headers:   r.Headers,
		}
		s.next(&s.out)
	}
	if !newKey.OK && !s.leftJoin {
		if r.Value.New.OK {
			s.dropped.NullForeignKey()
		}
		if oldKey.OK {
			send(oldKey, unsubscribeAndRespond)
		}
		return nil
	}
	moved := !bytes.Equal(s.oldPrefix, s.newPrefix)
	if oldKey.OK && moved {
		send(oldKey, unsubscribe)
	}
	if !moved && !s.leftJoin {
		// This gets no response if the right row is absent.
		send(newKey, subscribeIfPresent)
	} else if r.Value.New.OK || r.Value.Old.OK {
		send(newKey, subscribe) // with a null key, it only asks for an empty response
	}
	return nil
}

// hashValue returns the hash by which Kafka Streams recognizes a left value.
func hashValue(value []byte) data.Opt[valueHash] {
	const seed = 104729 // the default seed of Kafka's Murmur3
	high, low := murmur3.SeedSum128(seed, seed, value)
	return data.Some(valueHash{high, low})
}
