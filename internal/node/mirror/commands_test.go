package mirror

import (
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

func TestCommandForAMirrorThatHasJustBeenDeletedFails(t *testing.T) {
	var m Manager
	m.opt.Image = metadata.Empty
	reply := m.serveHere(t.Context(), mirrorctl.Command{Action: mirrorctl.Failover, Mirror: "m"})
	if reply.Error == "" {
		t.Errorf("got %+v", reply)
	}
}
