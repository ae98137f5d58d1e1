package streams

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A join or a query that looks for a key in the wrong partition finds nothing, and nothing fails. So
// a task checks that the keys on which such results depend are where the declared partitioner places
// them. Build gives a keyCheck to each node that emits such keys. See docs/adr/0054.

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
		// The record may have passed a topic that returns it to this task, a detour. Its origin is the
		// position before that. A timer or a commit has none, and needs no check: the output of Process is
		// repartitioned, and other operators emit only keys that were checked at their input.
		name, _, offset, hasOrigin := t.RecordOrigin()
		if !hasOrigin || r.NullKey {
			next(r)
			return
		}
		if topic == nil || topic.Topic != name {
			topic = c.topic(name)
			locator = locatorOf[K](t, topic)
		}
		if locator != nil && topic.shouldCheckNext() {
			if err := checkKey(c, topic, locator, r.Key, offset); err != nil {
				t.Fail(n.name, err)
				return
			}
			if t.Stopped() { // the key is misplaced
				return
			}
		}
		next(r)
	}
}

// locatorOf returns nil if the keys of topic are not checked. That includes a source whose keys
// have another type than K, because its partitioner could not take them.
func locatorOf[K any](t *taskrunner.Task, topic *checkedTopic) *keyLocator[K] {
	if topic.source == nil || topic.source.sourceSettings.keys.valueType() != reflect.TypeFor[K]() {
		return nil
	}
	if topic.locator == nil {
		topic.locator = openKeyLocator[K](t, topic.source)
	}
	return topic.locator.(*keyLocator[K])
}

// checkKey checks a key that was read at offset, or from a store if offset is storedKey. It returns
// only the temporary errors of the serde.
func checkKey[K any](c *keyChecker, topic *checkedTopic, l *keyLocator[K], key K, offset moldau.Offset) error {
	encoded, err := l.encode(key)
	if err == nil && len(encoded) == 0 {
		return nil // librdkafka treats an empty key as null
	}
	if errors.Is(err, serde.ErrTemporary) {
		return err
	}
	expected := l.partitioner.keyHash().Partition(encoded, topic.Partitions)
	// A user's function takes the key itself, so an encoding error does not matter. It calls no
	// serde, so its own error is never temporary.
	if l.partitioner.isFunction() {
		expected, err = l.partitionOf(key, topic.Partitions)
	}
	if err == nil && expected == topic.Partition {
		return nil
	}
	c.handleMisplaced(misplacedKey{
		topic:    topic,
		key:      key,
		encoded:  encoded,
		offset:   offset,
		expected: expected,
		err:      err,
	})
	return nil
}

// storedKey stands for the offset of a key that was found in a store.
const storedKey moldau.Offset = -1

// keyChecker runs a keyCheck in one task.
type keyChecker struct {
	*keyCheck
	task *taskrunner.Task
	node string
	// meetsOtherTopics is set if the keys meet those of another topic, in a join or in a store.
	// Otherwise only queries depend on them.
	meetsOtherTopics bool
	topics           map[string]*checkedTopic // by name; shared by the task's checkers whose keys meet
	reported         []*checkedTopic          // topics whose misplaced key has made the queries fail
	remembered       []*node                  // sources for which the offset of a misplaced key is committed
}

// checkedTopic is the task's partition of a topic.
type checkedTopic struct {
	moldau.TopicPartition
	Partitions int32 // the topic's partition count
	source     *node // the source node that reads it; nil if the keys are not checked
	locator    any   // a *keyLocator for the source's key type; nil until it is needed
	checked    int   // counts the keys of a repartition topic
}

// shouldCheckNext reports whether the next key is to be checked, and counts it.
func (c *checkedTopic) shouldCheckNext() bool {
	if !c.source.hasInternalTopic {
		return true
	}
	c.checked++
	return c.checked <= checkedInternalKeys
}

// openKeyChecker returns the checker for the output of n, or nil if nothing depends on it.
func openKeyChecker(t *taskrunner.Task, n *node) *keyChecker {
	g := n.keyCheck.group // the sources whose records meet by key, in joins or after a merge
	mayReadSeveralTopics := len(g.sources) > 1 || g.sources[0].sourceSettings.pattern != nil
	meetsOtherTopics := n.keyCheck.joinedOrMerged && mayReadSeveralTopics
	if !meetsOtherTopics && len(n.keyCheck.queried) == 0 {
		return nil
	}
	newTopics := func() map[string]*checkedTopic { return make(map[string]*checkedTopic) }
	c := &keyChecker{
		keyCheck:         n.keyCheck,
		task:             t,
		node:             n.name,
		meetsOtherTopics: meetsOtherTopics,
		topics:           taskrunner.Once(t, g, newTopics),
	}
	if c.store != nil {
		t.Guard(c.node, c.checkStoredKeys) // an error or a panic fails the task
	}
	for _, source := range g.sources {
		c.recallMisplaced(source)
	}
	return c
}

// topic returns the state for a topic, given its full name.
func (c *keyChecker) topic(name string) *checkedTopic {
	if topic := c.topics[name]; topic != nil {
		return topic
	}
	return c.addTopic(name, c.task.InputPartitions(name), c.group.sourceOf(c.task, name))
}

func (c *keyChecker) addTopic(name string, partitions int32, source *node) *checkedTopic {
	topic := &checkedTopic{
		TopicPartition: moldau.TopicPartition{Topic: name, Partition: c.task.ID.Partition},
		Partitions:     partitions,
	}
	c.topics[name] = topic
	canBeMisplaced := topic.Partitions > 1
	if source != nil && canBeMisplaced && !source.sourceSettings.skipKeyCheck {
		topic.source = source
	}
	return topic
}

// sourceOf returns the source that reads a topic, given its full name, or nil.
func (g *keyGroup) sourceOf(t *taskrunner.Task, topic string) (found *node) {
	for _, n := range g.sources {
		switch pattern := n.sourceSettings.pattern; {
		case pattern == nil && t.TopicName(n.topic, n.hasInternalTopic) == topic:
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
	if hasUncheckedSource(c.storeSources) {
		return nil
	}
	// Build has chosen the store because one of these sources has its key type.
	at := slices.IndexFunc(c.storeSources, func(n *node) bool {
		return n.sourceSettings.keys.valueType() == c.storeKeys.valueType()
	})
	source := c.storeSources[at]
	switch {
	case len(c.storeSources) == 1 && source.sourceSettings.pattern == nil:
		return c.topic(c.task.TopicName(source.topic, source.hasInternalTopic))
	case c.topics[changelog] != nil:
		return c.topics[changelog]
	}
	// The changelog has more partitions than the source if the task also reads a wider topic.
	return c.addTopic(changelog, c.task.SourcePartitionCount(source.asRunnerSource()), source)
}

// checkStoredKeys checks the first keys of c.store.
func (c *keyChecker) checkStoredKeys() error {
	topic := c.storedTopic(c.task.Store(c.store.name).ChangelogTopic())
	if topic == nil || topic.source == nil {
		return nil
	}
	locator := openKeyLocator[any](c.task, topic.source)
	return sampleStoredKeys(c.task, c.store, c.storeKeys, func(key any) error {
		return checkKey(c, topic, locator, key, storedKey)
	})
}

// sampleStoredKeys calls check for the first keys of s, without their windows.
func sampleStoredKeys(t *taskrunner.Task, s *storeSpec, keys boxedSerde, check func(key any) error) error {
	store := t.Store(s.name)
	keys = keys.bind(serde.Context{Topic: store.ChangelogTopic(), Key: true, Usage: serde.Store})
	n := 0
	return store.Each(nil /* low */, nil /* high */, func(stored, _ []byte, _ moldau.Timestamp) (bool, error) {
		key, err := keys.Decode(stored[:len(stored)-s.timeSuffixSize])
		if err != nil {
			return false, nil // the operator that reads the entry reports that
		}
		err = check(key)
		n++
		return n < checkedStoredKeys && !t.Stopped(), err
	})
}

// misplacedStore is the key under which Instance.Shared holds the error for lookups in a store.
type misplacedStore struct{ name string }

// handleMisplaced handles a key that is not where the partitioner places it. If a join or another
// instance depends on that, it stops the application. If only queries in this process do, it makes
// those fail instead, because the application may never make one.
func (c *keyChecker) handleMisplaced(key misplacedKey) {
	if c.meetsOtherTopics || (c.isRouted() && key.err == nil) {
		c.task.Stop(key.explain(c.task))
		return
	}
	c.rememberMisplaced(key)
	if slices.Contains(c.reported, key.topic) {
		return
	}
	c.reported = append(c.reported, key.topic)
	err := key.explain(c.task)
	for _, store := range c.queried {
		c.task.Shared().LoadOrStore(misplacedStore{store}, err)
	}
}

// isRouted reports whether other instances forward their queries to the partition that they
// compute. Only a table is certain to have the keys of its input. A processor may store others.
func (c *keyChecker) isRouted() bool { return c.isQueriedAsTable && c.task.HasQueryEndpoint() }

// rememberMisplaced commits the offset of a misplaced key. The task's next owner does not read that
// record again, and the sample of the stored keys may lack it.
func (c *keyChecker) rememberMisplaced(key misplacedKey) {
	source := key.topic.source
	// A stored key is found again, and a key that could not be encoded may be in its place.
	if slices.Contains(c.remembered, source) || key.offset == storedKey || key.err != nil {
		return
	}
	c.remembered = append(c.remembered, source)
	for _, store := range c.queried {
		c.task.SetFinding(c.findingName(store, source), int64(key.offset))
	}
}

// recallMisplaced repeats what handleMisplaced has done for a key of source in an earlier run, unless
// that key now passes the check.
func (c *keyChecker) recallMisplaced(source *node) {
	for _, store := range c.queried {
		name := c.findingName(store, source)
		offset, ok := c.task.Finding(name)
		if !ok {
			continue
		}
		if c.isInPlace(source, moldau.Offset(offset)) {
			c.task.DeleteFinding(name)
			continue
		}
		err := earlierMisplacedKeyError(source, c.task.ID.Partition, moldau.Offset(offset))
		if c.isRouted() {
			c.task.Stop(err)
			return
		}
		c.task.Shared().LoadOrStore(misplacedStore{store}, err)
	}
}

// isInPlace reports whether the key at offset belongs in the task's partition. It returns false if
// that cannot be determined.
func (c *keyChecker) isInPlace(source *node, offset moldau.Offset) bool {
	if source.sourceSettings.pattern != nil { // the topic of the offset is unknown
		return false
	}
	topic := c.task.TopicName(source.topic, source.hasInternalTopic)
	r, ok := c.task.FetchKey(topic, offset)
	if !ok {
		return false
	}
	var expected int32
	err := taskrunner.Try(func() error {
		context := topicContext(topic, source.hasInternalTopic, true /* key */, &r.Headers)
		key, err := source.sourceSettings.keys.bind(context).Decode(r.Key)
		if err != nil {
			return err
		}
		expected, err = openKeyLocator[any](c.task, source).partitionOf(key, c.task.InputPartitions(topic))
		return err
	})
	return err == nil && expected == c.task.ID.Partition
}

// findingName includes how the sources are declared, so that a finding ceases to count when a
// remedy changes that.
func (c *keyChecker) findingName(store string, source *node) string {
	name := "misplaced key of " + source.topic + " in " + store
	for _, n := range c.group.sources {
		p := n.partitioner
		name += fmt.Sprintf(", %s %d %t %t", n.topic, p.keyHash(), p.isFunction(), n.sourceSettings.skipKeyCheck)
	}
	return name
}
