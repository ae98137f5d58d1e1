package console

import (
	"net/http"

	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

func listMirrors(s *session, r *http.Request) (any, error) {
	return s.admin.Mirror(r.Context(), mirrorctl.Command{Action: mirrorctl.Describe})
}
