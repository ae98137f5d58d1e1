package streams

import (
	"errors"
	"reflect"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Build gives a node a keyCheck if results depend on the partitions of the keys that it emits. A
// keyCheck has these fields:
//   - joined and merged say that the keys meet those of another topic, in a join or in a store.
//   - queried names the stores in which interactive queries look the keys up. ofTable says that one
//     of them is a table's.
//   - store, if set, has keys that have passed the node earlier. They came from storeSources.
//   - group has the source nodes whose records meet by key. Its isComputed is set if one of them
//     reads a repartition topic, whose partitions the application computes.
//
// A keyLocator computes the partition of a key. The field source of a source node has its settings.

// A join or a query that looks for a key in the wrong partition finds nothing, and nothing fails. So
// a task checks the keys that such results depend on. See docs/adr/0054.

const (
	// checkedStoredKeys is the number of a store's keys that a task checks when it opens. An earlier
	// run may have stored them with another partitioner, and the topic may be idle now.
	checkedStoredKeys = 64
	// checkedInternalKeys is the number of keys that a task checks in a repartition topic. Only
	// those that an earlier run has written can be misplaced, and they come first.
	checkedInternalKeys = 256
)

// checkKeys returns a handler that checks the key of each record before it calls next.
func checkKeys[K, V any](t *taskrunner.Task, n *node, next func(*Record[K, V])) func(*Record[K, V]) {
	// Once returns the task's value for a key, and creates it on first use.
	c := taskrunner.Once(t, n.keyCheck, func() *keyChecker { return openKeyChecker(t, n) })
	if c == nil {
		return next
	}
	var topic *checkedTopic
	var locator *keyLocator[K] // of topic; nil if its keys are not checked
	return func(r *Record[K, V]) {
		in := t.In // the position of the current input record; nil in a timer or a commit
		if in == nil || r.NullKey {
			next(r)
			return
		}
		if topic == nil || topic.Topic != in.Topic {
			topic = c.topic(in.Topic)
			locator = locatorOf[K](t, topic)
		}
		if locator != nil && topic.shouldCheckNext() {
			checkKey(c, topic, locator, r.Key, in.Offset)
			if t.Stopped() || t.Failed() { // the check has ended the task, or failed this record
				return
			}
		}
		next(r)
	}
}

// locatorOf returns nil if the keys of topic are not checked. That includes a source whose keys
// have another type than K, because its partitioner could not take them.
func locatorOf[K any](t *taskrunner.Task, topic *checkedTopic) *keyLocator[K] {
	if topic.source == nil || topic.source.source.keys.valueType() != reflect.TypeFor[K]() {
		return nil
	}
	if topic.locator == nil {
		topic.locator = openKeyLocator[K](t, topic.source)
	}
	return topic.locator.(*keyLocator[K])
}

// checkKey checks a key that was read at offset, or from a store if offset is storedKey.
func checkKey[K any](c *keyChecker, topic *checkedTopic, l *keyLocator[K], key K, offset moldau.Offset) {
	encoded, encodeErr := l.encode(key)
	if encodeErr == nil && len(encoded) == 0 {
		return // librdkafka treats an empty key as null
	}
	if errors.Is(encodeErr, serde.ErrTemporary) {
		c.task.Fail(c.node, encodeErr)
		return
	}
	if c.needsPlacementOf(topic) {
		expected := l.partitioner.keyHash().Partition(encoded, topic.Partitions)
		err := encodeErr
		if l.partitioner.isFunction() {
			expected, err = l.partitionOf(key, topic.Partitions)
		}
		if err != nil || expected != topic.Partition {
			c.handleMisplaced(misplacedKey{topic, key, encoded, offset, expected, err})
		}
	}
	if !c.needsSamePartitioning {
		return
	}
	if encodeErr != nil { // the key can still be recognized in other partitions
		encoded, encodeErr = l.encodeWith(unboxSerde[K](topic.transientKeys), key)
	}
	if encodeErr == nil {
		c.compare(topic, encoded)
	}
}

// storedKey stands for the offset of a key that was found in a store.
const storedKey moldau.Offset = -1

// keyChecker runs a keyCheck in one task.
type keyChecker struct {
	*keyCheck
	task *taskrunner.Task
	node string
	// needsExactPartition is set if results depend on each key being where the partitioner places
	// it, because the application itself places the keys that it meets.
	needsExactPartition bool
	// needsSamePartitioning is set if results depend only on the topics being partitioned alike, by
	// whatever partitioner.
	needsSamePartitioning bool

	topics   map[string]*checkedTopic // by name; shared by the task's checkers of a group
	sample   *partitioning.Sample     // shared by all tasks; nil unless needsSamePartitioning
	reported []*checkedTopic          // topics that have had a misplaced key
}

// checkedTopic is the task's partition of a topic.
type checkedTopic struct {
	partitioning.Place
	source        *node            // nil if the keys are not checked
	locator       any              // a *keyLocator for the source's key type; nil until it is needed
	transientKeys boxedSerde       // encodes keys only for comparisons in this process
	fit           partitioning.Fit // which hashes explain the keys seen so far
	checked       int              // counts the keys of a repartition topic
}

// shouldCheckNext reports whether the next key is to be checked, and counts it.
func (c *checkedTopic) shouldCheckNext() bool {
	if !c.source.internal {
		return true
	}
	c.checked++
	return c.checked <= checkedInternalKeys
}

// openKeyChecker returns the checker for the output of n, or nil if nothing depends on it.
func openKeyChecker(t *taskrunner.Task, n *node) *keyChecker {
	g := n.keyCheck.group
	mayReadSeveralTopics := func() bool { return len(g.sources) > 1 || g.sources[0].source.pattern != nil }
	meetsOthers := (n.keyCheck.joined || n.keyCheck.merged) && mayReadSeveralTopics()
	if !meetsOthers && len(n.keyCheck.queried) == 0 {
		return nil
	}
	newTopics := func() map[string]*checkedTopic { return make(map[string]*checkedTopic) }
	c := &keyChecker{
		keyCheck:              n.keyCheck,
		task:                  t,
		node:                  n.name,
		needsExactPartition:   meetsOthers && g.isComputed,
		needsSamePartitioning: meetsOthers && !g.isComputed,
		topics:                taskrunner.Once(t, g, newTopics),
	}
	if c.needsSamePartitioning {
		// The sample remembers the partitions of some keys, for all tasks of the instance.
		sample, ok := t.Shared().Load(g)
		if !ok {
			sample, _ = t.Shared().LoadOrStore(g, partitioning.NewSample())
		}
		c.sample = sample.(*partitioning.Sample)
	}
	if c.store != nil {
		t.Guard(c.node, c.checkStoredKeys) // an error or a panic fails the task
	}
	return c
}

// topic returns the state for a topic, given its full name.
func (c *keyChecker) topic(name string) *checkedTopic {
	if topic := c.topics[name]; topic != nil {
		return topic
	}
	return c.addTopic(name, c.group.sourceOf(c.task, name))
}

func (c *keyChecker) addTopic(name string, source *node) *checkedTopic {
	place := partitioning.Place{Topic: name, Partition: c.task.ID.Partition, Partitions: c.task.InputPartitions(name)}
	topic := &checkedTopic{Place: place, fit: partitioning.NewFit(place.Partition, place.Partitions)}
	c.topics[name] = topic
	// A key cannot be misplaced in a topic with one partition. Its keys are still needed if they
	// are compared with those of other input topics.
	isCompared := !c.group.isComputed && len(c.group.sources) > 1
	needsCheck := place.Partitions > 1 || (place.Partitions == 1 && isCompared)
	if source != nil && needsCheck && !source.source.skipKeyCheck {
		topic.source = source
		// The model is the source whose serde defines the key bytes for the whole group.
		topic.transientKeys = source.source.encoding.model.source.keys.bind(serde.Context{Usage: serde.Transient})
	}
	return topic
}

// sourceOf returns the source that reads a topic, given its full name, or nil.
func (g *keyGroup) sourceOf(t *taskrunner.Task, topic string) (found *node) {
	for _, n := range g.sources {
		switch pattern := n.source.pattern; {
		case pattern == nil && t.TopicName(n.topic, n.internal) == topic:
			return n
		case pattern != nil && found == nil && pattern.MatchString(topic):
			found = n
		}
	}
	return found
}

// storedTopic returns the topic to which the keys of c.store are attributed, or nil. If they came
// from several, that is the store's changelog.
func (c *keyChecker) storedTopic(changelog string) *checkedTopic {
	if slices.ContainsFunc(c.storeSources, func(n *node) bool { return n.source.skipKeyCheck }) {
		return nil
	}
	at := slices.IndexFunc(c.storeSources, func(n *node) bool {
		return n.source.keys.valueType() == c.storeKeys.valueType()
	})
	source := c.storeSources[at]
	switch {
	case len(c.storeSources) == 1 && source.source.pattern == nil:
		return c.topic(c.task.TopicName(source.topic, source.internal))
	case c.topics[changelog] != nil:
		return c.topics[changelog]
	}
	return c.addTopic(changelog, source)
}

// checkStoredKeys checks the first keys of c.store.
func (c *keyChecker) checkStoredKeys() error {
	store := c.task.Store(c.store.name)
	topic := c.storedTopic(store.ChangelogTopic())
	if topic == nil || topic.source == nil {
		return nil
	}
	keys := c.storeKeys.bind(serde.Context{Topic: store.ChangelogTopic(), Key: true, Usage: serde.Store})
	locator := openKeyLocator[any](c.task, topic.source)
	n := 0
	return store.Each(nil /* low */, nil /* high */, func(stored, _ []byte, _ moldau.Timestamp) (bool, error) {
		key, err := keys.Decode(stored[:len(stored)-c.store.keySuffixSize])
		if err != nil {
			return false, nil // the operator that reads the entry reports that
		}
		checkKey(c, topic, locator, key, storedKey)
		n++
		return n < checkedStoredKeys && !c.task.Stopped() && !c.task.Failed(), nil
	})
}

// misplacedStore is the key under which Instance.Shared holds the error for lookups in a store.
type misplacedStore struct{ name string }

// needsPlacementOf reports whether a further misplaced key of topic could have any effect.
func (c *keyChecker) needsPlacementOf(topic *checkedTopic) bool {
	mayStop := c.needsExactPartition || c.mayBeRouted()
	return mayStop || !slices.Contains(c.reported, topic)
}

// mayBeRouted reports whether other instances forward their queries by the computed partition.
func (c *keyChecker) mayBeRouted() bool { return c.ofTable && c.task.HasQueryEndpoint() }

// handleMisplaced handles a key that is not where the partitioner places it. If a join or another
// instance depends on that, it stops the application. If only queries in this process do, it makes
// those fail instead, because the application may never make one.
//
// Input topics that only meet each other may share an undeclared partitioner, and compare may never see
// enough keys to tell. They therefore get a warning. If they differ in a key, one of them has misplaced it.
func (c *keyChecker) handleMisplaced(key misplacedKey) {
	isRouted := c.mayBeRouted() && key.err == nil
	if c.needsExactPartition || isRouted {
		c.task.Stop(key.explain(c.task))
		return
	}
	if slices.Contains(c.reported, key.topic) {
		return
	}
	c.reported = append(c.reported, key.topic)
	if c.needsSamePartitioning {
		const msg = "a key is not where the declared partitioner places it"
		c.task.WarnOnce(msg, key.topic.Topic, func() error { return key.explainRisk(c.task) })
	}
	if len(c.queried) == 0 {
		return
	}
	err := key.explain(c.task)
	for _, store := range c.queried {
		c.task.Shared().LoadOrStore(misplacedStore{store}, err)
	}
}

// compare looks for evidence that topic is not partitioned like the others of its group.
func (c *keyChecker) compare(topic *checkedTopic, key []byte) {
	// Merged topics may differ if they have no key in common, so only joins rely on the hashes. Two
	// fits contradict each other if a known hash placed the keys of one but not those of the other.
	if c.joined && topic.fit.Add(key) {
		for _, other := range c.topics {
			if topic.fit.Contradicts(&other.fit) || other.fit.Contradicts(&topic.fit) {
				c.task.Stop(explainHashes(c.task, topic, other))
				return
			}
		}
	}
	if other, found := c.sample.Add(key, topic.Place); found {
		c.task.Stop(explainPlaces(key, topic.Place, other))
	}
}
