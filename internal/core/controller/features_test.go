package controller

import (
	"slices"
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
)

// TestUpgrade checks that a cluster created by an older release gains the missing features and
// keeps explicitly set levels.
func TestUpgrade(t *testing.T) {
	old, _ := metadata.Empty().Apply(1, 1, []schema.Record{&schema.FeatureLevel{
		Name:  MetadataVersionFeature,
		Level: 30,
	}})
	recs := Upgrade(old, nil)
	upgraded, _ := old.Apply(2, 1, recs)
	for _, f := range []schema.FeatureLevel{
		{Name: transactionVersionFeature, Level: transactionVersion},
		{Name: groupVersionFeature, Level: groupVersion},
		{Name: MetadataVersionFeature, Level: 30}, // unchanged, so that the older program can still start
	} {
		if level := upgraded.Feature(f.Name); level != f.Level {
			t.Errorf("%s is %d after the upgrade", f.Name, level)
		}
	}
	for _, level := range []int16{0, 1} {
		chosen, _ := upgraded.Apply(3, 1, []schema.Record{&schema.FeatureLevel{
			Name:  transactionVersionFeature,
			Level: level,
		}})
		restored, _ := metadata.Empty().Apply(3, 1, slices.Collect(chosen.Records()))
		if recs := append(Upgrade(chosen, nil), Upgrade(restored, nil)...); len(recs) > 0 {
			t.Errorf("Upgrade overrode the explicitly set level %d: %v", level, recs)
		}
	}
}

// moldau.version is finalized once there are several brokers and all of them support it.
func TestUpgradeWaitsForAllBrokers(t *testing.T) {
	im := metadata.Empty()
	for i, step := range []struct {
		registration schema.RegisterBroker
		want         int16
	}{
		{schema.RegisterBroker{Broker: 1, Features: SupportedFeatures()}, 0},
		{schema.RegisterBroker{Broker: 2, Fenced: true}, 0},
		{schema.RegisterBroker{Broker: 2, Features: SupportedFeatures()}, moldauVersion},
	} {
		im = applyEntry(im, []schema.Record{&step.registration})
		im = applyEntry(im, Upgrade(im, nil))
		if im.Feature(moldauVersionFeature) != step.want {
			t.Errorf("step %d: the level is %d, want %d", i, im.Feature(moldauVersionFeature), step.want)
		}
	}
}
