package controller

import (
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

func TestOnlyTheClusterWideLengthEndsADispute(t *testing.T) {
	c := newTieredCluster(t)
	c.apply(
		metadata.SetHeartbeat(schema.Heartbeat{Owner: ident.UUID{7}, Sequence: 1}),
		metadata.SetGrace(schema.Grace{Active: true, ElapsedMs: 5, Disputed: true}),
	)
	for _, test := range []struct {
		clusterWide  string
		wantDisputed bool
	}{
		{"", true},
		{config.RemoteGraceKey + "=6", true},
		{config.RemoteGraceKey + "=0", false},
	} {
		c.alter("", test.clusterWide, "")
		next := c.im.Heartbeat()
		next.Sequence++
		change := &schema.OwnerChange{Owner: next.Owner, Next: next, Grace: schema.GraceStep{LengthMs: 0}}
		c.apply(ChangeOwner(c.im, change, nil)...)
		if got := c.im.Grace(); got.Disputed != test.wantDisputed {
			t.Errorf("with %q for all brokers, got %+v", test.clusterWide, got)
		}
	}
}
