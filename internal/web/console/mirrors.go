package console

import (
	"net/http"

	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

// listMirrors returns the state and the lag of all mirrors, which copy topics from other clusters.
func listMirrors(s *session, r *http.Request) (any, error) {
	return s.admin.Mirror(r.Context(), mirrorctl.Command{Action: mirrorctl.Describe})
}
