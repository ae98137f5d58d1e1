package backup

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/testkit/race"
)

func TestBrokerSendsEachPieceOnceWithoutAllocatingIt(t *testing.T) {
	if race.IsEnabled() {
		t.Skip("the race detector changes allocations")
	}
	h := newHarness(t)
	h.createTopic("t", 1)
	h.produce("t", 0, 0, 50)
	var allocated int
	var next int64
	h.backup(h.interceptedOptions(func(req backupctl.Request, send sendFunc) (backupctl.Response, error) {
		resp, err := send()
		if req.Op != backupctl.OpRead || !strings.HasSuffix(req.File, ".log") {
			return resp, err
		}
		if req.Position != next {
			t.Errorf("the piece that ends at byte %d is followed by that at %d", next, req.Position)
		}
		next += int64(len(resp.Data))
		if req.Position == 0 {
			allocated = race.BytesPerRun(t, 10, func() { _, _ = send() })
		}
		return resp, err
	}))
	// The Kafka client, which runs in this process too, allocates each response.
	if byBroker := allocated - backupsession.ReadBytesMax; byBroker < 0 || byBroker > 100<<10 {
		t.Errorf("the broker and the client allocate %d bytes for a piece of %d", allocated, backupsession.ReadBytesMax)
	}
}
