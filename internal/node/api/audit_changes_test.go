package api

import (
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

func TestOnlyAChangeOfReplicasIsAuditedAsAReassignment(t *testing.T) {
	changes := describeChanges(metadata.Empty(), []schema.Record{
		&schema.PartitionChange{Partition: 0, ELR: []ident.BrokerID{}},
		&schema.PartitionChange{Partition: 1, Replicas: []ident.BrokerID{1, 2}},
	})
	if len(changes) != 1 || changes[0].Detail != "reassign partition 1: replicas [1 2], removing []" {
		t.Errorf("got the entries %+v", changes)
	}
}
