package console

import (
	"net/http"
	"time"
)

func listConnectors(s *session, r *http.Request) (any, error) {
	return s.admin.ListConnectors(r.Context(), time.Now())
}
