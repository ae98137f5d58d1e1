package formation

import (
	"testing"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

func TestClusterIsFoundedAtALevelThatAllFoundersSupport(t *testing.T) {
	for reported, want := range map[int16]int16{0: 1, wire.MoldauVersionMax + 1: wire.MoldauVersionMax} {
		run(t, func(t *testing.T, h *harness) {
			h.startMember(3, formation.Report{
				State:       formation.Empty,
				Self:        formation.Replica{ID: 3, Directory: ident.DirectoryID{3}, Endpoints: endpoints(3)},
				Incarnation: ident.UUID{3},
				Listeners:   []string{"PLAINTEXT"},
				Controllers: []ident.BrokerID{1, 2, 3},
				Level:       reported,
			})
			for _, n := range []*node{h.newController(1).start(), h.newController(2).start()} {
				if got := n.expectMember().Level; got != want {
					t.Errorf("beside a node that reports %d, node %d begins at level %d", reported, n.host, got)
				}
			}
		})
	}
}

func TestRecordOfFormatVersion1(t *testing.T) {
	const stored = `{"directory_id": "AQAAAAAAAAAAAAAAAAAAAA", "node_id": 1, "address": "a:1",
		"founders": [{"node_id": 1, "address": "b:1"}],
		"recovery": {"former_voters": [{"node_id": 2, "address": "c:1"}]}}`
	disk := memfs.New()
	if err := env.WriteFile(disk, "/", recordFile, []byte(stored)); err != nil {
		t.Fatal(err)
	}
	r, err := readRecord(disk, "/")
	if err != nil {
		t.Fatal(err)
	}
	if r.Endpoints != "a:1" || r.Founders[0].Endpoints != "b:1" || r.Recovery.FormerVoters[0].Endpoints != "c:1" {
		t.Errorf("got %+v with %+v", r, r.Recovery)
	}
}
