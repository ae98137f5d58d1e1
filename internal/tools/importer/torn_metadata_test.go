package importer

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

const quorumStateFile = "/kafka/__cluster_metadata-0/quorum-state"

// A power loss can preserve the size of a file but not its last sectors.
func TestMetadataBatchThatEndsInZerosIsTorn(t *testing.T) {
	fsys, _ := loadFixture(t)
	removeCleanMarker(t, fsys)
	old := readFile(t, fsys, metadataSegment)
	whole := slices.Concat(old, topicBatch(t, metadataEnd, strings.Repeat("a", 600)))
	lostSector := slices.Clone(whole)
	clear(lostSector[len(whole)/512*512:])
	segments := [][]byte{lostSector}
	for n := 1; n < 100; n++ {
		segments = append(segments, slices.Concat(whole[:len(old)+n], make([]byte, 4096)))
	}
	for i, segment := range segments {
		mustReplace(t, fsys, metadataSegment, segment)
		p := mustPlan(t, fsys, "/kafka")
		if len(p.Topics) != 3 || !strings.Contains(strings.Join(p.Warnings, "\n"), "torn write") {
			t.Fatalf("case %d: %d topics, warnings %q", i, len(p.Topics), p.Warnings)
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A node that is only a broker syncs its snapshots, but not each append to its metadata log.
func TestSnapshotCoversDamagedMetadata(t *testing.T) {
	fsys, _ := loadFixture(t)
	removeCleanMarker(t, fsys)
	mustReplace(t, fsys, quorumStateFile, []byte(`{"currentVoters":[{"voterId":2}]}`))
	whole := readFile(t, fsys, metadataSegment)
	withHole := slices.Clone(whole)
	clear(withHole[4096:8192])
	for name, segment := range map[string][]byte{"cut short": whole[:len(whole)-5], "lost page": withHole} {
		t.Run(name, func(t *testing.T) {
			mustReplace(t, fsys, metadataSegment, segment)
			p := mustPlan(t, fsys, "/kafka")
			if len(p.Topics) != 3 || !strings.Contains(strings.Join(p.Warnings, "\n"), "snapshot") {
				t.Errorf("%d topics, warnings %q", len(p.Topics), p.Warnings)
			}
		})
	}
}

// A voter syncs its log, so the damage is corruption, and may extend to changes after the snapshot.
func TestSnapshotDoesNotCoverDamageOnAPossibleVoter(t *testing.T) {
	for name, state := range map[string]string{
		"voter":          `{"currentVoters":[{"voterId":2},{"voterId":1},{"voterId":3}]}`,
		"unknown voters": `{"leaderId":2,"data_version":1}`,
	} {
		t.Run(name, func(t *testing.T) {
			fsys, _ := loadFixture(t)
			removeCleanMarker(t, fsys)
			mustReplace(t, fsys, quorumStateFile, []byte(state))
			segment := slices.Concat(readFile(t, fsys, metadataSegment), topicBatch(t, metadataEnd, "a"))
			clear(segment[4096:])
			mustReplace(t, fsys, metadataSegment, segment)
			if _, err := NewPlan(fsys, []string{"/kafka"}); !errors.Is(err, errCorruptMetadata) {
				t.Errorf("got %v, want errCorruptMetadata", err)
			}
		})
	}
}
