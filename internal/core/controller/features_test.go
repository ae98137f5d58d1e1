package controller

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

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
		{Name: metadata.ShareVersionFeature, Level: shareVersion},
		{Name: metadata.StreamsVersionFeature, Level: streamsVersion},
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
		{schema.RegisterBroker{Broker: 2, Features: SupportedFeatures()}, moldauFollowersVersion},
	} {
		im = applyEntry(im, []schema.Record{&step.registration})
		im = applyEntry(im, Upgrade(im, nil))
		if im.Feature(moldauVersionFeature) != step.want {
			t.Errorf("step %d: the level is %d, want %d", i, im.Feature(moldauVersionFeature), step.want)
		}
	}
}

// In a rolling upgrade, share groups stay disabled until the last broker supports them. An operator
// can then disable them again, which lets the older release register.
func TestShareVersionInRollingUpgrade(t *testing.T) {
	older := slices.DeleteFunc(SupportedFeatures(), func(f schema.Feature) bool {
		return f.Name == metadata.ShareVersionFeature
	})
	im := applyEntry(metadata.Empty(), []schema.Record{
		&schema.RegisterBroker{Broker: 1, Features: SupportedFeatures()},
		&schema.RegisterBroker{Broker: 2, Features: older, Fenced: true},
	})
	im = applyEntry(im, Upgrade(im, nil))
	if im.ShareGroupsEnabled() {
		t.Fatal("share groups are enabled while a broker lacks them")
	}
	im = applyEntry(im, []schema.Record{&schema.RegisterBroker{Broker: 2, Features: SupportedFeatures()}})
	im = applyEntry(im, Upgrade(im, nil))
	if !im.ShareGroupsEnabled() {
		t.Fatal("share groups are disabled although all brokers support them")
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.Version = 2
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
		{Feature: metadata.ShareVersionFeature, UpgradeType: safeDowngrade},
	}
	_, recs := UpdateFeatures(im, req, nil)
	im = applyEntry(im, recs)
	im = applyEntry(im, Upgrade(im, nil))
	if im.ShareGroupsEnabled() {
		t.Fatal("share groups are enabled after a downgrade to level 0")
	}
}
