package console

import "net/http"

func listClients(s *session, r *http.Request) (any, error) { return s.admin.ListClients(r.Context()) }

func listMetricsSubscriptions(s *session, r *http.Request) (any, error) {
	// An error, such as a missing permission, is shown in this section, and does not fail the page.
	return valueOrError(s.admin.ListMetricsSubscriptions(r.Context())), nil
}

func describeClient(s *session, r *http.Request) (any, error) {
	id := r.FormValue("instance")
	if id == "" {
		return nil, invalidf("the address names no client instance")
	}
	return s.admin.ClientMetrics(r.Context(), id)
}
