package controller

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

func TestOutdatedControllerHoldsBackTheOwnershipLevel(t *testing.T) {
	for _, version := range []int16{moldauTieringVersion, moldauOwnershipVersion} {
		c := newTieredCluster(t)
		c.alter("t", tiered, "")
		voters := VoterVersions{9: version}
		isCurrent := version == moldauOwnershipVersion

		update := kmsg.NewPtrUpdateFeaturesRequest()
		update.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
			{Feature: moldauVersionFeature, MaxVersionLevel: moldauOwnershipVersion},
		}
		if resp, _ := UpdateFeatures(c.im, update, voters); (resp.ErrorCode == 0) != isCurrent {
			t.Errorf("version %d: UpdateFeatures returns %s", version, formatMessage(resp.ErrorMessage))
		}

		own := schema.Heartbeat{Owner: ident.UUID{7}, Sequence: 1}
		c.apply(metadata.SetHeartbeat(own))
		change := &schema.OwnerChange{Owner: own.Owner, Lost: []schema.Claim{{Topic: tieredID}}}
		c.apply(ChangeOwner(c.im, change, voters)...)
		level := c.im.Feature(moldauVersionFeature)
		epoch := c.im.Topic("t").Partitions[0].LeaderEpoch
		if c.im.Owns(tieredID) || level != version || (epoch > readOnlyEpochGap) != isCurrent {
			t.Errorf("version %d: after a lost claim, the level is %d and the epoch %d", version, level, epoch)
		}
	}
}

func TestOutdatedControllerPreventsAttachingATopic(t *testing.T) {
	c := newTieredCluster(t)
	c.alter("t", tiered, "")
	c.env.VoterVersions = VoterVersions{9: moldauTieringVersion}
	c.attach("t", errcode.UnsupportedVersion, schema.RemoteAttach{
		Replace:    true,
		Partitions: make([]schema.RemoteAttachPartition, 1),
	})
}
