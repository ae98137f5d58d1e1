package controller

import (
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/schema"
)

// ChangeRegistry decides a command of the schema registry. The first one raises moldau.version.
func ChangeRegistry(
	im *metadata.Image, c *registry.Command, voters VoterVersions, now time.Time,
) (registry.Result, []schema.Record) {
	if err := CheckRegistryLevel(im, voters); err != nil {
		return registry.Result{Error: err}, nil
	}
	result, recs := registry.Decide(im, c, now)
	if len(recs) == 0 || im.Feature(moldauVersionFeature) >= moldauRegistryVersion {
		return result, recs
	}
	level := &schema.FeatureLevel{Name: moldauVersionFeature, Level: moldauRegistryVersion}
	return result, append([]schema.Record{level}, recs...)
}

// CheckRegistryLevel returns an error while a node cannot read the records of the schema registry.
func CheckRegistryLevel(im *metadata.Image, voters VoterVersions) *registry.Error {
	if im.Feature(moldauVersionFeature) >= moldauRegistryVersion {
		return nil
	}
	if node := nodeWithout(im, voters, moldauVersionFeature, moldauRegistryVersion); node != nil {
		return registry.Errorf(registry.Unavailable, "%s runs a release without the schema registry: %s",
			node, node.remedy())
	}
	return nil
}
