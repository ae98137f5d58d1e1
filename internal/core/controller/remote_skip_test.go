package controller

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

func TestDisplacedClusterSkipsTheEpochsOfAllPartitions(t *testing.T) {
	c := newTieredCluster(t)
	own := schema.Heartbeat{Owner: ident.UUID{7}, Sequence: 1}
	recs := []schema.Record{metadata.SetHeartbeat(own)}
	one := []ident.BrokerID{1}
	for _, name := range []string{"a", "b", "c"} {
		id := ident.TopicID{name[0]}
		recs = append(recs, &schema.Topic{Name: name, ID: id})
		for n := range int32(operationRecordsMax/2 + 1) {
			recs = append(recs, &schema.Partition{TopicID: id, Partition: n, Replicas: one, ISR: one, Leader: 1})
		}
	}
	im := applyEntry(c.im, recs)
	change := &schema.OwnerChange{Owner: own.Owner, Rival: schema.Heartbeat{Owner: own.Owner, Sequence: 2}}
	im = applyEntry(im, ChangeOwner(im, change, nil))
	sessions := NewSessions(time.Second, time.Time{})
	for range 3 {
		im = applyEntry(im, Maintain(im, sessions, c.env))
	}
	for topic := range im.Topics() {
		for n, p := range topic.Partitions {
			if p.LeaderEpoch/readOnlyEpochGap != 1 {
				t.Fatalf("%s-%d has the leader epoch %d", topic.Name, n, p.LeaderEpoch)
			}
		}
	}
}
