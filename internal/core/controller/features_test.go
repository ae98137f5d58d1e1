package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

func TestNewClusterHasAllFeatures(t *testing.T) {
	im := applyEntry(metadata.Empty(), Bootstrap())
	for _, f := range SupportedFeatures() {
		if level := finalizedLevel(im, f.Name); level != f.Max {
			t.Errorf("%s is at level %d of %d", f.Name, level, f.Max)
		}
	}
}

// upgradedCluster has levels below the highest, and a broker that supports all of the current ones.
func upgradedCluster() *metadata.Image {
	return applyEntry(metadata.Empty(), []staterecord.Record{
		&staterecord.FeatureLevel{Name: MetadataVersionFeature, Level: 30},
		&staterecord.RegisterBroker{Broker: 1, Features: SupportedFeatures()},
	})
}

func TestNoLevelRisesWithoutTheOperator(t *testing.T) {
	_, env := oneBroker(t)
	if recs := Maintain(upgradedCluster(), NewSessions(time.Second, time.Time{}), env); len(recs) > 0 {
		t.Errorf("the controller has closed the way back with %+v", recs[0])
	}
}

func TestFinalizingWaitsForAllNodes(t *testing.T) {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
		{Feature: wire.MoldauVersionFeature, MaxVersionLevel: wire.MoldauVersionMax},
	}
	expectRejection := func(im *metadata.Image, voters VoterVersions, node string) {
		resp, recs := UpdateFeatures(im, req, voters)
		if len(recs) > 0 || !strings.Contains(formatMessage(resp.ErrorMessage), node) {
			t.Errorf("with an outdated %s: %s and %d records", node, formatMessage(resp.ErrorMessage), len(recs))
		}
	}
	im := upgradedCluster()
	older := []staterecord.Feature{{Name: wire.MoldauVersionFeature, Max: wire.MoldauVersionMax - 1}}
	stopped := &staterecord.RegisterBroker{Broker: 2, Features: older, Fenced: true}
	expectRejection(applyEntry(im, []staterecord.Record{stopped}), nil, "broker 2")
	expectRejection(im, VoterVersions{9: wire.MoldauVersionMax - 1}, "controller 9")
	if _, recs := UpdateFeatures(im, req, VoterVersions{9: wire.MoldauVersionMax}); len(recs) != 1 {
		t.Errorf("with all nodes upgraded, the records are %v", recs)
	}
}

func TestUnreleasedLevelsAreRefused(t *testing.T) {
	for level := int16(2); level <= 7; level++ {
		req := kmsg.NewPtrUpdateFeaturesRequest()
		req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
			{Feature: wire.MoldauVersionFeature, MaxVersionLevel: level},
		}
		if resp, recs := UpdateFeatures(upgradedCluster(), req, nil); resp.ErrorCode == 0 || len(recs) > 0 {
			t.Errorf("the cluster is raised to level %d", level)
		}
		stored := []staterecord.Record{&staterecord.FeatureLevel{Name: wire.MoldauVersionFeature, Level: level}}
		if CheckSupported(applyEntry(metadata.Empty(), stored)) == nil {
			t.Errorf("a node starts at level %d", level)
		}
	}
}
