package pipe

import (
	"fmt"
	"hash/maphash"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

// When a source gains partitions, the new records of a key can pass its older ones, which wait in another
// partition. No log says where that has happened, and the copies share no state, so a pipe only warns.

// recentKeys finds such a key in a backlog that is older than the pipe. It forgets keys whose hashes collide,
// but a new partition moves many of them.
type recentKeys struct {
	seed  maphash.Seed
	slots [1 << 14]recentKey
}

type recentKey struct {
	hash      uint64
	millis    int64
	partition int32
}

// isOvertaken reports whether a later record with the key of r has come from another partition.
func (k *recentKeys) isOvertaken(r *kgo.Record) bool {
	if r.Key == nil {
		return false
	}
	hash := maphash.Bytes(k.seed, r.Key) ^ maphash.String(k.seed, r.Topic)<<1
	key := recentKey{hash: hash, millis: r.Timestamp.UnixMilli(), partition: r.Partition}
	slot := &k.slots[key.hash%uint64(len(k.slots))]
	before := *slot
	*slot = key
	return before.hash == key.hash && before.partition != key.partition && before.millis > key.millis
}

// checkGrowth warns of a new partition with records, while older partitions have some that are unread.
func (p *Pipe) checkGrowth(committed, ends admin.Offsets) {
	for topic, partitions := range ends {
		hasBacklog, hasNewRecords := false, false
		for partition, end := range partitions {
			next, isOld := committed[topic][partition]
			hasBacklog = hasBacklog || (isOld && next < end)
			hasNewRecords = hasNewRecords || (!isOld && end > 0)
		}
		if hasBacklog && hasNewRecords {
			p.warnOfOrder(topic)
		}
	}
}

func (p *Pipe) warnOfOrder(topic string) {
	p.warn(fmt.Sprintf("keys of %s have records in several partitions, as after it has gained some, so a key can "+
		"end with an old value in the destination; to correct that, write its current value to %[1]s again", topic))
}
