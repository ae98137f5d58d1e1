package console

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
)

type connectorRow struct {
	admin.ConnectorStatus
	System admin.ConnectorSystem `json:"system"`
	Lag    *int64                `json:"lag,omitempty"`
}

// listConnectors returns the status of all connectors, including the workers of `moldau run`. If the
// reports of only some systems can be read, it returns those.
func listConnectors(s *session, r *http.Request) (any, error) {
	rows := []connectorRow{}
	var failure error
	systems := []admin.ConnectorSystem{admin.Postgres, admin.Iceberg, admin.Hooks, admin.Pipes, admin.Deliveries}
	for _, system := range systems {
		connectors, err := s.admin.ListConnectors(r.Context(), system, time.Now())
		failure = cmp.Or(failure, err)
		for _, status := range connectors {
			rows = append(rows, connectorRow{status, system, status.Lag()})
		}
	}
	switch {
	case len(rows) == 0:
		return rows, failure
	case failure == nil || errors.Is(failure, kerr.TopicAuthorizationFailed): // as other lists omit what is denied
		return rows, nil
	}
	return incompleteList{rows: rows, warning: failure.Error()}, nil
}
