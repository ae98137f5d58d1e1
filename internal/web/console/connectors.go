package console

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
)

// listConnectors returns the status of all connectors, including the workers of `moldau run`. If the
// reports of only some systems can be read, it returns those.
func listConnectors(s *session, r *http.Request) (any, error) {
	rows := []admin.ConnectorDescription{}
	var failure error
	for _, system := range admin.ConnectorSystems() {
		connectors, err := describeConnectors(r, s.admin, system)
		failure = cmp.Or(failure, err)
		rows = append(rows, connectors...)
	}
	switch {
	case failure == nil || errors.Is(failure, kerr.TopicAuthorizationFailed): // as other lists omit what is denied
		return rows, nil
	case len(rows) == 0:
		return rows, failure
	}
	return incompleteList{rows: rows, warning: failure.Error()}, nil
}

// describeConnectors measures no lag with the parameter brief.
func describeConnectors(
	r *http.Request, cl *admin.Client, system admin.ConnectorSystem,
) (rows []admin.ConnectorDescription, err error) {
	if r.FormValue("brief") == "" {
		return cl.DescribeConnectors(r.Context(), system, "" /* name */, time.Now())
	}
	reports, err := cl.ListConnectors(r.Context(), system, time.Now())
	for _, report := range reports {
		rows = append(rows, report.Describe(system))
	}
	return rows, err
}
