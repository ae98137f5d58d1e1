package tiertool

import (
	"context"
	"testing"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/remote"
)

// A problem with a manifest must not suggest that records be given up, or that objects are garbage.
func TestVerifyManifestProblems(t *testing.T) {
	keys := remote.Partition{Topic: ident.TopicID{1}}
	logs := []Log{{Topic: "t", Partition: keys, Version: 1}}
	for name, test := range map[string]struct {
		stored       Partition
		remedy       string
		unreferenced int
	}{
		"current": {Partition{Manifest: &remote.Manifest{ManifestHeader: remote.ManifestHeader{Version: 1}}}, "", 1},
		"corrupt": {Partition{Err: remote.ErrCorrupt}, remedyManifest, 0},
		"missing": {Partition{}, remedyManifest, 0},
		"ahead": {Partition{
			Manifest: &remote.Manifest{ManifestHeader: remote.ManifestHeader{Version: 2}},
		}, remedyAhead, 0},
	} {
		test.stored.add(remote.Key{Partition: keys, End: 10}, 100)
		v := Verifier{
			Inventory: []*Topic{{ID: keys.Topic, Partitions: []Partition{test.stored}}},
			Reload:    func(context.Context) ([]Log, error) { return logs, nil },
		}
		report, err := v.Verify(t.Context(), logs)
		remedy := ""
		for _, p := range report.Problems {
			remedy += p.Remedy
		}
		if err != nil || remedy != test.remedy || report.Unreferenced != test.unreferenced {
			t.Errorf("%s manifest: got %+v, %v", name, report, err)
		}
	}
}
