package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/proto/schema"
)

// An earlier release would stop at the first record of the registry.
func TestRegistryWaitsForAllNodes(t *testing.T) {
	withBroker := func(level int16) *metadata.Image {
		features := []schema.Feature{{Name: moldauVersionFeature, Max: level}}
		broker := &schema.RegisterBroker{Broker: 2, Features: features}
		im, _ := metadata.Empty().Apply(0, 0, append(Bootstrap(), broker))
		return im
	}
	command := &registry.Command{BytesMax: 1000, SetMode: &registry.SetMode{Mode: registry.ReadOnly}}
	expectRejection := func(im *metadata.Image, voters VoterVersions, node string) {
		result, recs := ChangeRegistry(im, command, voters, 0 /* idGap */, time.Time{})
		if len(recs) > 0 || result.Error == nil || !strings.Contains(result.Error.Message, node) {
			t.Errorf("with an outdated %s: %v and %d records", node, result.Error, len(recs))
		}
	}
	current := withBroker(moldauRegistryVersion)
	expectRejection(withBroker(moldauOwnershipVersion), nil, "broker 2")
	expectRejection(current, VoterVersions{3: moldauOwnershipVersion}, "controller 3")

	_, recs := ChangeRegistry(current, command, nil, 0 /* idGap */, time.Time{})
	if after, _ := current.Apply(1, 0, recs); after.Feature(moldauVersionFeature) != moldauRegistryVersion {
		t.Error("the first record has not raised the level")
	}
}

func TestIDsOfAnotherRegistryStayFree(t *testing.T) {
	im, _ := metadata.Empty().Apply(0, 0, []schema.Record{&schema.Topic{Name: "_schemas"}})
	for i, text := range []string{"a", "b"} {
		register := &registry.Register{
			Content: schema.SchemaContent{Text: text},
			Basis:   registry.Basis(im.Registry(), text, nil),
		}
		command := &registry.Command{Subject: text, BytesMax: 10_000, Register: register}
		result, recs := ChangeRegistry(im, command, nil, 0 /* idGap */, time.Time{})
		if result.Error != nil || result.Version.ID != int32(1_000_001+i) {
			t.Fatalf("%+v, %v", result.Version, result.Error)
		}
		im, _ = im.Apply(0, 0, recs)
	}
}
