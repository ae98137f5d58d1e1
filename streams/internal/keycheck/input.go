package keycheck

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A join or a query that looks for a key in the wrong partition finds nothing, and nothing fails. So
// a task checks that the keys on which such results depend are where the declared partitioner places
// them. Build gives a plan.KeyCheck to each node that emits such keys. See docs/internals/streams.md.

const (
	// checkedStoredKeys is the number of a store's keys that a task checks when it opens. An earlier
	// run may have stored them with another partitioner, and the topic may be idle now.
	checkedStoredKeys = 64
	// checkedInternalKeys is the number of keys that a task checks in a repartition topic. Only
	// those that an earlier run has written can be misplaced, and they come first.
	checkedInternalKeys = 256
	// strayRecordsMax is the number of records with misplaced keys that Config.OnFailure may skip per
	// partition and run. A handler that skips every failure must not drop a large part of a topic.
	strayRecordsMax = 10
)

// Wrap returns a handler that checks the key of each record before it calls next.
func Wrap[V any](t *taskrunner.Task, n *plan.Node, next func(*data.Message[V])) func(*data.Message[V]) {
	c := taskrunner.Once(t, n.KeyCheck, func() *keyChecker { return openKeyChecker(t, n) })
	if c == nil {
		return next
	}
	var topic *checkedTopic
	var locator *Locator // of topic; nil if its keys are not checked
	return func(r *data.Message[V]) {
		// A timer or a commit has no input record, and needs no check: the output of Process is
		// repartitioned, and other operators emit only keys that were checked at their input.
		name, _, offset, hasOrigin := t.RecordOrigin()
		if !hasOrigin || r.NullKey {
			next(r)
			return
		}
		if topic == nil || topic.Topic != name {
			topic = c.topic(name)
			locator = c.locatorOf(topic)
		}
		if locator != nil && topic.shouldCheckNext() {
			if err := c.checkKey(topic, locator, r.Key, offset); err != nil {
				t.Fail(n.Name, taskrunner.MisplacedKeyError(err))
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
// have another type than those of the node, because its partitioner could not take them.
func (c *keyChecker) locatorOf(topic *checkedTopic) *Locator {
	if topic.source == nil || !data.SameType(topic.source.Source.Keys, c.Keys) {
		return nil
	}
	if topic.locator == nil {
		topic.locator = OpenLocator(c.task, topic.source)
	}
	return topic.locator
}

// checkKey checks a key that was read at offset, or from a store if offset is storedKey. It returns
// the errors that fail only the record: a stray key, or a temporary error of the serde.
func (c *keyChecker) checkKey(topic *checkedTopic, l *Locator, key data.Value, offset moldau.Offset) error {
	encoded, err := l.encode(key)
	if err == nil && len(encoded) == 0 {
		return nil // librdkafka treats an empty key as null
	}
	if errors.Is(err, serde.ErrTemporary) {
		return err
	}
	expected := l.partitioner.KeyHash().Partition(encoded, topic.Partitions)
	// A user's function takes the key itself, so an encoding error does not matter. It calls no
	// serde, so its own error is never temporary.
	if l.partitioner.IsFunction() {
		expected, err = l.PartitionOf(key, topic.Partitions)
	}
	if err == nil && expected == topic.Partition {
		return nil
	}
	return c.handleMisplaced(misplacedKey{topic: topic, key: key, offset: offset, expected: expected, err: err})
}

// storedKey stands for the offset of a key that was found in a store.
const storedKey moldau.Offset = -1

// keyChecker runs a plan.KeyCheck in one task.
type keyChecker struct {
	*plan.KeyCheck
	task *taskrunner.Task
	node string
	// meetsOtherTopics is set if the keys meet those of another topic, in a join or in a store.
	// Otherwise only queries depend on them.
	meetsOtherTopics bool
	topics           map[string]*checkedTopic // by name; shared by the task's checkers whose keys meet
	reported         []*checkedTopic          // topics whose misplaced key has made the queries fail
	remembered       []*plan.Node             // sources for which the offset of a misplaced key is committed
}

// checkedTopic is the task's partition of a topic.
type checkedTopic struct {
	moldau.TopicPartition
	Partitions int32      // the topic's partition count
	source     *plan.Node // the source node that reads it; nil if the keys are not checked
	locator    *Locator   // nil until it is needed
	checked    int        // counts the keys of a repartition topic
}

// shouldCheckNext reports whether the next key is to be checked, and counts it.
func (c *checkedTopic) shouldCheckNext() bool {
	if !c.source.HasInternalTopic {
		return true
	}
	c.checked++
	return c.checked <= checkedInternalKeys
}

// openKeyChecker returns the checker for the output of n, or nil if nothing depends on it.
func openKeyChecker(t *taskrunner.Task, n *plan.Node) *keyChecker {
	g := n.KeyCheck.Group // the sources whose records meet by key, in joins or after a merge
	mayReadSeveralTopics := len(g.Sources) > 1 || g.Sources[0].Source.Pattern != nil
	meetsOtherTopics := n.KeyCheck.JoinedOrMerged && mayReadSeveralTopics
	if !meetsOtherTopics && len(n.KeyCheck.Queried) == 0 {
		return nil
	}
	newTopics := func() map[string]*checkedTopic { return make(map[string]*checkedTopic) }
	c := &keyChecker{
		KeyCheck:         n.KeyCheck,
		task:             t,
		node:             n.Name,
		meetsOtherTopics: meetsOtherTopics,
		topics:           taskrunner.Once(t, g, newTopics),
	}
	if c.Store != nil {
		t.Guard(c.node, c.checkStoredKeys) // an error or a panic fails the task
	}
	for _, source := range g.Sources {
		c.recallMisplaced(source)
	}
	return c
}

// topic returns the state for a topic, given its full name.
func (c *keyChecker) topic(name string) *checkedTopic {
	if topic := c.topics[name]; topic != nil {
		return topic
	}
	return c.addTopic(name, c.task.InputPartitions(name), c.Group.SourceOf(c.task, name))
}

func (c *keyChecker) addTopic(name string, partitions int32, source *plan.Node) *checkedTopic {
	topic := &checkedTopic{
		TopicPartition: moldau.TopicPartition{Topic: name, Partition: c.task.ID.Partition},
		Partitions:     partitions,
	}
	c.topics[name] = topic
	canBeMisplaced := topic.Partitions > 1
	if source != nil && canBeMisplaced && !source.Source.SkipKeyCheck {
		topic.source = source
	}
	return topic
}

// storedTopic returns the topic to which the keys of c.Store are attributed, or nil. If they came
// from several, that is the store's changelog.
func (c *keyChecker) storedTopic(changelog string) *checkedTopic {
	if plan.HasUncheckedSource(c.StoreSources) {
		return nil
	}
	// Build has chosen the store because one of these sources has its key type.
	at := slices.IndexFunc(c.StoreSources, func(n *plan.Node) bool {
		return data.SameType(n.Source.Keys, c.StoreKeys)
	})
	source := c.StoreSources[at]
	switch {
	case len(c.StoreSources) == 1 && source.Source.Pattern == nil:
		return c.topic(c.task.TopicName(source.Topic, source.HasInternalTopic))
	case c.topics[changelog] != nil:
		return c.topics[changelog]
	}
	// The changelog has more partitions than the source if the task also reads a wider topic.
	return c.addTopic(changelog, c.task.SourcePartitionCount(source.AsRunnerSource()), source)
}

// checkStoredKeys checks the first keys of c.Store.
func (c *keyChecker) checkStoredKeys() error {
	topic := c.storedTopic(c.task.Store(c.Store.Name).ChangelogTopic())
	if topic == nil || topic.source == nil {
		return nil
	}
	locator := OpenLocator(c.task, topic.source)
	return sampleStoredKeys(c.task, c.Store, c.StoreKeys, func(key data.Value) error {
		return c.checkKey(topic, locator, key, storedKey)
	})
}

// sampleStoredKeys calls check for the first keys of s, without their windows.
func sampleStoredKeys(t *taskrunner.Task, s *plan.Store, keys data.Serde, check func(key data.Value) error) error {
	store := t.Store(s.Name)
	keys = serde.Bind(keys, serde.Context{Topic: store.ChangelogTopic(), Key: true, Usage: serde.Store})
	n := 0
	return store.Each(nil /* low */, nil /* high */, func(stored, _ []byte, _ moldau.Timestamp) (bool, error) {
		key, err := keys.Decode(stored[:len(stored)-s.TimeSuffixSize])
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

// FindMisplacedInput returns an error if a task of i has passed a misplaced key to a store.
func FindMisplacedInput(i *taskrunner.Instance, store string) error {
	if err, ok := i.Shared().Load(misplacedStore{store}); ok {
		return err.(error)
	}
	return nil
}

// handleMisplaced handles a key that is not where the partitioner places it. If a join or another
// instance depends on that, it rejects the key. If only queries in this process do, it makes those
// fail instead, because the application may never make one.
func (c *keyChecker) handleMisplaced(key misplacedKey) error {
	if c.meetsOtherTopics || (c.isRouted() && key.err == nil) {
		return c.reject(key)
	}
	c.rememberMisplaced(key)
	if slices.Contains(c.reported, key.topic) {
		return nil
	}
	c.reported = append(c.reported, key.topic)
	isStray, err := key.explain(c.task)
	if isStray { // it is being stored, so it cannot be skipped
		err = key.positionError()
	}
	for _, store := range c.Queried {
		c.task.Shared().LoadOrStore(misplacedStore{store}, err)
	}
	return nil
}

// reject returns the error of a stray key that Config.OnFailure may skip. For any other key, it stops
// the application.
func (c *keyChecker) reject(key misplacedKey) error {
	isStray, err := key.explain(c.task)
	switch {
	case !isStray:
		c.task.StopForMisplacedKey(err)
	case !c.admitStray(key):
		c.task.StopForMisplacedKey(misplacedTopicError(key.topic.Topic,
			"%v follows %d other stray keys, and OnFailure may skip no more", key, strayRecordsMax))
	default:
		return err
	}
	return nil
}

// straySlot is the key under which Instance.Shared holds the offset of a partition's nth stray record.
type straySlot struct {
	partition moldau.TopicPartition
	n         int
}

// admitStray reports whether the record of key is within strayRecordsMax. A record that is processed
// again, as after a retry or a rebalance, counts once.
func (c *keyChecker) admitStray(key misplacedKey) bool {
	for n := range strayRecordsMax {
		offset, _ := c.task.Shared().LoadOrStore(straySlot{key.topic.TopicPartition, n}, key.offset)
		if offset == key.offset {
			return true
		}
	}
	return false
}

// isRouted reports whether other instances forward their queries to the partition that they
// compute. Only a table is certain to have the keys of its input. A processor may store others.
func (c *keyChecker) isRouted() bool { return c.IsQueriedAsTable && c.task.HasQueryEndpoint() }

// rememberMisplaced commits the offset of a misplaced key. The task's next owner does not read that
// record again, and the sample of the stored keys may lack it.
func (c *keyChecker) rememberMisplaced(key misplacedKey) {
	source := key.topic.source
	// A stored key is found again, and a key that could not be encoded may be in its place.
	if slices.Contains(c.remembered, source) || key.offset == storedKey || key.err != nil {
		return
	}
	c.remembered = append(c.remembered, source)
	for _, store := range c.Queried {
		c.task.SetFinding(c.findingName(store, source), int64(key.offset))
	}
}

// recallMisplaced repeats what handleMisplaced has done for a key of source in an earlier run, unless
// that key now passes the check.
func (c *keyChecker) recallMisplaced(source *plan.Node) {
	for _, store := range c.Queried {
		name := c.findingName(store, source)
		offset, ok := c.task.Finding(name)
		if !ok {
			continue
		}
		if c.isNowInPlace(source, moldau.Offset(offset)) {
			c.task.DeleteFinding(name)
			continue
		}
		err := misplacedTopicError(source.Topic, "an earlier run found a key at offset %d that does not belong in "+
			"partition %d", offset, c.task.ID.Partition)
		if c.isRouted() {
			c.task.StopForMisplacedKey(err)
			return
		}
		c.task.Shared().LoadOrStore(misplacedStore{store}, err)
	}
}

// isNowInPlace reports whether the key at offset belongs in the task's partition. It returns false if
// that cannot be determined.
func (c *keyChecker) isNowInPlace(source *plan.Node, offset moldau.Offset) bool {
	if source.Source.Pattern != nil { // the topic of the offset is unknown
		return false
	}
	topic := c.task.TopicName(source.Topic, source.HasInternalTopic)
	k, ok := c.task.FetchKey(topic, offset)
	return ok && isInPlace(c.task, source, k)
}

// isInPlace reports whether a key of source can be decoded and belongs in its partition.
func isInPlace(t *taskrunner.Task, source *plan.Node, k taskrunner.FetchedKey) bool {
	var expected int32
	err := taskrunner.Try(func() error {
		context := data.TopicContext(k.Topic, source.HasInternalTopic, true /* key */, &k.Headers)
		key, err := serde.Bind(source.Source.Keys, context).Decode(k.Key)
		if err != nil {
			return err
		}
		expected, err = OpenLocator(t, source).PartitionOf(key, t.InputPartitions(k.Topic))
		return err
	})
	return err == nil && expected == k.Partition
}

// findingName includes how the sources are declared, so that a finding ceases to count when a
// remedy changes that.
func (c *keyChecker) findingName(store string, source *plan.Node) string {
	name := "misplaced key of " + source.Topic + " in " + store
	for _, n := range c.Group.Sources {
		p := n.Partitioner
		name += fmt.Sprintf(", %s %d %t %t", n.Topic, p.KeyHash(), p.IsFunction(), n.Source.SkipKeyCheck)
	}
	return name
}
