package metadata

import (
	"encoding/json"
	"iter"

	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The ownership of remote objects (docs/internals/tiers-and-backups.md) is stored as JSON in
// configs of a private resource type. The heartbeat belongs to the resource without a name, the
// grace period to graceName, and the pending disputes to disputesName. The other resources are
// named by topic ID, because they outlive a deleted topic.
//
// A cluster shows that it uses a bucket by writing numbered heartbeats to it. Another cluster can
// displace it as the owner of objects while it is silent: by a takeover, which an operator
// requests, or by starting from a copy of its disks. After a takeover or a gap in the heartbeats, a
// cluster therefore deletes no objects for a grace period. If the displaced cluster returns, it
// writes a dispute to the bucket, which suspends those deletions until an operator decides.
const (
	ownerKey     = "state"
	graceName    = "grace"
	disputesName = "disputes"
)

func ownerValue(im *Image, name string) string {
	return im.Config(Resource{staterecord.OwnerResource, name})[ownerKey]
}

// ownerRecord returns the record that stores value under name, or deletes the entry if value is
// zero.
func ownerRecord[T comparable](name string, value T) staterecord.Record {
	r := &staterecord.Config{ResourceType: staterecord.OwnerResource, ResourceName: name, Name: ownerKey}
	var zero T
	if value != zero {
		encoded, err := json.Marshal(value)
		must.NoError(err, "encode the ownership of remote objects")
		r.Value = new(string(encoded))
	}
	return r
}

// Heartbeat returns the cluster's last heartbeat to the bucket, or zero if it has none.
func (im *Image) Heartbeat() staterecord.Heartbeat {
	var h staterecord.Heartbeat
	if value := ownerValue(im, ""); value == "" || json.Unmarshal([]byte(value), &h) != nil {
		return staterecord.Heartbeat{}
	}
	return h
}

// SetHeartbeat returns the record that makes h the cluster's last heartbeat.
func SetHeartbeat(h staterecord.Heartbeat) staterecord.Record { return ownerRecord("", h) }

// Grace returns the cluster's grace period. An unreadable one counts as just begun.
func (im *Image) Grace() staterecord.Grace {
	var g staterecord.Grace
	if value := ownerValue(im, graceName); value != "" && json.Unmarshal([]byte(value), &g) != nil {
		return staterecord.Grace{Active: true}
	}
	return g
}

// SetGrace returns the record that sets the cluster's grace period.
func SetGrace(g staterecord.Grace) staterecord.Record { return ownerRecord(graceName, g) }

// PendingDisputes returns the owner IDs of the clusters that have displaced this one, and for which
// the bucket has no dispute yet. The oldest is first. An owner ID identifies a cluster in the
// bucket. An unreadable entry counts as empty, because no dispute can be written without the ID.
func (im *Image) PendingDisputes() (owners []ident.UUID) {
	if value := ownerValue(im, disputesName); value == "" || json.Unmarshal([]byte(value), &owners) != nil {
		return nil
	}
	return owners
}

// SetPendingDisputes returns the record that sets the result of PendingDisputes.
func SetPendingDisputes(owners []ident.UUID) staterecord.Record {
	value := &owners
	if len(owners) == 0 {
		value = nil
	}
	return ownerRecord(disputesName, value)
}

// Ownership returns the cluster's relation to the remote objects of a topic. The zero value means
// that it owns them. An unreadable entry counts as read-only, so that nothing is uploaded or
// deleted. The copy of a backup owns nothing, not even the topics that are created in it.
func (im *Image) Ownership(topic ident.TopicID) staterecord.Ownership {
	if im.IsBackupCopy() {
		return staterecord.Ownership{ReadOnly: true}
	}
	var o staterecord.Ownership
	if value := ownerValue(im, topic.String()); value != "" && json.Unmarshal([]byte(value), &o) != nil {
		return staterecord.Ownership{ReadOnly: true}
	}
	return o
}

// SetOwnership returns the record that sets the Ownership of a topic.
func SetOwnership(topic ident.TopicID, o staterecord.Ownership) staterecord.Record {
	return ownerRecord(topic.String(), o)
}

// ReadOnlyTopics iterates over the topics whose remote objects the cluster must not change.
func (im *Image) ReadOnlyTopics() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for r := range im.Resources(staterecord.OwnerResource) {
			id, err := ident.ParseUUID(r.Name)
			if err != nil { // the resource is not a topic
				continue
			}
			if t := im.TopicByID(id); t != nil && im.Ownership(id).ReadOnly && !yield(t) {
				return
			}
		}
	}
}

// Owns reports whether the topic, which may be deleted, can have remote objects that the cluster
// regards as its own.
func (im *Image) Owns(topic ident.TopicID) bool {
	t := im.TopicByID(topic)
	if t == nil {
		// A deleted topic has a tombstone for as long as it may have objects. Only an owned topic
		// gets one, and a cluster that loses the topic removes it.
		return im.RemoteTombstone(topic) != nil
	}
	mayHaveObjects := im.Tiered(t.Name) || im.HasRemoteLogs(topic)
	return mayHaveObjects && !im.Ownership(topic).ReadOnly
}

// OwnedTopics iterates over the topics for which Owns is true.
func (im *Image) OwnedTopics() iter.Seq[ident.TopicID] {
	return func(yield func(ident.TopicID) bool) {
		for t := range im.Topics() {
			if im.Owns(t.ID) && !yield(t.ID) {
				return
			}
		}
		for t := range im.RemoteTombstones() {
			if !yield(t.TopicID) {
				return
			}
		}
	}
}
