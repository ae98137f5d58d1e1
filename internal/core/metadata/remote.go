package metadata

import (
	"bytes"
	"cmp"
	"iter"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// SegmentsPerRecord is the maximum number of remote segments in a metadata record, about 65 KiB.
const SegmentsPerRecord = 1024

// partitionKey identifies a partition by its topic's ID.
type partitionKey struct {
	topic     moldau.TopicID
	partition int32
}

func compareTopicIDs(a, b moldau.TopicID) int { return bytes.Compare(a[:], b[:]) }

func comparePartitionKeys(a, b partitionKey) int {
	return cmp.Or(compareTopicIDs(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
}

// RemoteLog returns the remote log of a partition. It is nil, which is an empty log, until the first
// change. A remote log outlives the topic's use of tiered storage, because it holds the log start
// offset and the version.
func (im *Image) RemoteLog(topic moldau.TopicID, partition int32) *RemoteLog {
	r, _ := im.remoteLogs.get(partitionKey{topic, partition})
	return r
}

// HasRemoteLogs reports whether any partition of the topic has a remote log, even an empty one.
func (im *Image) HasRemoteLogs(topic moldau.TopicID) bool {
	for key := range im.remoteLogs.from(partitionKey{topic: topic}) {
		return key.topic == topic
	}
	return false
}

// Tiered reports whether the named topic has remote.storage.enable=true. That key has no default
// among the broker configs.
func (im *Image) Tiered(topic string) bool {
	return config.Tiered(im.Config(Resource{schema.TopicResource, topic}))
}

// TieredTopics iterates in name order over the topics that have remote.storage.enable=true.
func (im *Image) TieredTopics() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for r := range im.Resources(schema.TopicResource) {
			if t := im.Topic(r.Name); t != nil && im.Tiered(t.Name) && !yield(t) {
				return
			}
		}
	}
}

// RemoteTombstone returns the tombstone of a deleted topic, or nil.
func (im *Image) RemoteTombstone(topic moldau.TopicID) *schema.RemoteTombstone {
	t, _ := im.tombstones.get(topic)
	return t
}

// RemoteTombstones iterates in ID order over the deleted topics that may still have objects in
// remote storage.
func (im *Image) RemoteTombstones() iter.Seq[*schema.RemoteTombstone] {
	return values(im.tombstones.all())
}

func (e *imageBuilder) changeRemoteLog(r *schema.RemoteLog) {
	t := e.im.TopicByID(r.Topic)
	if t == nil || r.Partition < 0 || int(r.Partition) >= len(t.Partitions) {
		return
	}
	key := partitionKey{r.Topic, r.Partition}
	e.im.remoteLogs = e.im.remoteLogs.set(key, e.im.RemoteLog(r.Topic, r.Partition).apply(r))
	e.remoteLogs = append(e.remoteLogs, key)
}

func (e *imageBuilder) removeRemoteLogs(topic moldau.TopicID) {
	for key := range e.im.remoteLogs.from(partitionKey{topic: topic}) {
		if key.topic != topic {
			return
		}
		e.im.remoteLogs = e.im.remoteLogs.remove(key)
	}
}

// remoteLogRecords yields one record for each page of each remote log.
func (im *Image) remoteLogRecords(yield func(schema.Record) bool) bool {
	for key, log := range im.remoteLogs.all() {
		for first := 0; first == 0 || first < log.Len(); first += SegmentsPerRecord {
			r := &schema.RemoteLog{RemoteLogChange: log.Page(first, SegmentsPerRecord), Version: log.Version()}
			r.Topic, r.Partition, r.LeaderEpoch = key.topic, key.partition, moldau.NoEpoch
			if !yield(r) {
				return false
			}
		}
	}
	return true
}
