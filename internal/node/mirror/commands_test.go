package mirror

import (
	"errors"
	"slices"
	"strings"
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

func TestReplyToAnInvalidCommandIsAbridged(t *testing.T) {
	errs := slices.Repeat([]error{errors.New("denied")}, 25)
	reply := failure(invalidError{errors.Join(errs...)})
	if reply.Retriable || !strings.HasSuffix(reply.Error, "denied; and 5 more") {
		t.Errorf("got %+v", reply)
	}
}
