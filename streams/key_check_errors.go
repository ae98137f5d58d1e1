package streams

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// These errors come from the check that keys are in the partitions where joins and queries look for
// them.

// Parts of the remedies. Topics meet if they are joined, or merged into one store.
const (
	repartitionRemedy = "call Repartition after Source, and then ToTable for a table"
	resetRemedy       = "then reset the application, because its results so far may be wrong"
	skipRemedy        = "exception: if it meets only input topics with the same partitioner and key bytes, the " +
		"results are right and need no reset; declare the partitioner for all of them, or give them SkipKeyCheck"
)

// misplacedKey is a key that is not in the partition that the application computes for it.
type misplacedKey struct {
	topic    *checkedTopic
	key      any
	encoded  []byte
	offset   moldau.Offset // storedKey if the key was found in a store
	expected int32
	err      error // why the partition cannot be computed; expected is then meaningless
}

// describe names the key and where it was found.
func (k misplacedKey) describe() string {
	if k.offset == storedKey {
		return fmt.Sprintf("stored key %.100q from %s-%d", fmt.Sprint(k.key), k.topic.Topic, k.topic.Partition)
	}
	return fmt.Sprintf("key %.100q at offset %d of %s-%d",
		fmt.Sprint(k.key), k.offset, k.topic.Topic, k.topic.Partition)
}

// explain returns an error with the cause and the remedy.
func (k misplacedKey) explain(t *taskrunner.Task) error {
	key := k.describe()
	if k.err != nil {
		return fmt.Errorf("cannot compute the partition of %s: %w; correct its serde or partitioner, or %s (%s)",
			key, k.err, repartitionRemedy, skipRemedy)
	}
	return fmt.Errorf("topic %s is not partitioned as declared: joins and queries would look for %s in partition %d "+
		"of %d: %s; %s (%s)",
		k.topic.Topic, key, k.expected, k.topic.Partitions, k.findCause(t), resetRemedy, skipRemedy)
}

// earlierMisplacedKeyError is for a key of which only the position is still known.
func earlierMisplacedKeyError(source *node, partition int32, offset moldau.Offset) error {
	return fmt.Errorf("topic %s is not partitioned as declared: an earlier run found a key at offset %d of "+
		"partition %d that queries would look for in another partition, and it is still misplaced or could not be "+
		"checked again; declare the partitioner of the producers with HashPartitioner or WithPartitioner, or %s; "+
		"%s (exception: if you have corrected the partitioner or the key serde, and the record is deleted, "+
		"giving the source SkipKeyCheck avoids the reset)",
		source.topic, offset, partition, repartitionRemedy, resetRemedy)
}

// findCause examines the bytes of this key and those that follow it.
func (k misplacedKey) findCause(t *taskrunner.Task) string {
	topic := k.topic
	if topic.source.hasInternalTopic { // a repartition topic, which this application wrote
		return "an earlier run placed it with another partitioner or key encoding; restore that, or keep the new one"
	}
	keys := topic.fetchKeys(t, k.offset)
	declared := topic.source.partitioner
	hashes := topic.hashesOf(keys)
	// The declared partitioner is either a user's function or one of the known hashes.
	isAsDeclared := !declared.isFunction() && hashes.Has(declared.keyHash())
	// For a stored key, the fetch starts at the beginning of the partition and may not reach that
	// key.
	isEncodedAlike := slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, k.encoded) })
	switch {
	case len(keys) == 0: // nothing could be fetched, so only the general remedy below is known
	case k.offset != storedKey && !isEncodedAlike && !declared.isFunction():
		return fmt.Sprintf("the producer encodes it as %.100q and the application as %.100q, "+
			"so no partitioner fits; %s",
			keys[0], k.encoded, repartitionRemedy)
	case isAsDeclared:
		return "its producer encoded it differently than the application does now; " + repartitionRemedy
	case hashes != 0:
		return fmt.Sprintf("the keys that were examined (%d) fit %v; if that is the producers' hash, "+
			"give the source the option %s; if the topics or their producers differ in it, %s",
			len(keys), hashes, optionFor(hashes), repartitionRemedy)
	case !declared.isFunction():
		if n := declared.keyHash().FindOtherCount(keys, topic.Partition, topic.Partitions); n > 0 {
			return fmt.Sprintf("the keys fit a topic of %d partitions, so partitions were added to it; %s",
				n, repartitionRemedy)
		}
	}
	return "no known partitioner fits; declare that of the producers with WithPartitioner, or " + repartitionRemedy
}

// fetchKeys returns the bytes that the producers may have hashed for some keys of the partition.
func (c *checkedTopic) fetchKeys(t *taskrunner.Task, from moldau.Offset) [][]byte {
	keys := t.FetchKeys(c.Topic, from)
	// A windowed key is hashed without its window.
	windowed, isWindowed := c.source.sourceSettings.keys.unwrap().(keyPartitioner)
	for i, key := range keys {
		if isWindowed && len(key) >= windowed.windowBytes() {
			keys[i] = windowed.partitionKey(key)
		}
	}
	return keys
}

// hashesOf returns the hashes that place all keys in the partition, or none if there are no keys.
func (c *checkedTopic) hashesOf(keys [][]byte) (hashes partitioning.Set) {
	if len(keys) > 0 {
		hashes = partitioning.AllHashes
	}
	for _, key := range keys {
		hashes = hashes.Placing(key, c.Partition, c.Partitions)
	}
	return hashes
}

// optionFor returns the code that declares the most common of the hashes.
func optionFor(hashes partitioning.Set) string {
	return fmt.Sprintf("streams.HashPartitioner(streams.%v)", slices.Collect(hashes.All())[0])
}
