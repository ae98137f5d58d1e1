package controller

import (
	"math"
	"math/rand/v2"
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

// registerNew registers a schema under a subject of the same name, as an active controller does.
func registerNew(t *testing.T, im *metadata.Image, text string, random uint64) (*metadata.Image, int32) {
	t.Helper()
	register := &registry.Register{
		Content: schema.SchemaContent{Text: text},
		Basis:   registry.Basis(im.Registry(), text, nil),
	}
	command := &registry.Command{Subject: text, BytesMax: 1 << 20, Register: register}
	result, recs := ChangeRegistry(im, command, nil, LostSchemaIDGap(im, random), time.Time{})
	if result.Error != nil {
		t.Fatal(result.Error)
	}
	im, _ = im.Apply(0, 0, recs)
	return im, result.Version.ID
}

func afterLoss(im *metadata.Image) *metadata.Image {
	im, _ = im.Apply(0, 0, []schema.Record{im.SkipLostSchemaIDs()})
	return im
}

func TestHistoriesFromOneStateHaveDistantIDs(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	backup, id := registerNew(t, metadata.Empty(), "old", random.Uint64())
	if id != 1 {
		t.Fatalf("the first ID is %d", id)
	}
	starts := []int32{id}
	for range 10 {
		im, first := registerNew(t, afterLoss(backup), "a", random.Uint64())
		if _, second := registerNew(t, im, "b", random.Uint64()); second != first+1 {
			t.Errorf("the ID after %d is %d", first, second)
		}
		for _, other := range starts {
			if max(first-other, other-first) < 10_000 {
				t.Errorf("two histories continue at %d and %d", other, first)
			}
		}
		starts = append(starts, first)
	}
}

func TestSchemaIDsLastForManyLosses(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	im := metadata.Empty()
	for i := range 100 {
		im, _ = registerNew(t, afterLoss(im), strings.Repeat("a", i+1), random.Uint64())
	}

	// The gap leaves IDs to a context that has imported high ones.
	im = metadata.Empty()
	im, _ = im.Apply(0, 0, []schema.Record{im.SetNextSchemaID(".high", math.MaxInt32-3_000_000)})
	im, _ = registerNew(t, afterLoss(im), "a", random.Uint64())
	registerNew(t, im, ":.high:a", random.Uint64())
}
