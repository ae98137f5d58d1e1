package console

import (
	"errors"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
)

type connectorRow struct {
	admin.ConnectorStatus
	System admin.ConnectorSystem `json:"system"`
}

// listConnectors returns the status of the PostgreSQL connectors and the Iceberg sinks. It leaves out a
// system whose reports the user may not read, unless that applies to both.
func listConnectors(s *session, r *http.Request) (any, error) {
	systems := []admin.ConnectorSystem{admin.Postgres, admin.Iceberg}
	rows := []connectorRow{}
	var denials []error
	for _, system := range systems {
		connectors, err := s.admin.ListConnectors(r.Context(), system, time.Now())
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			denials = append(denials, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, status := range connectors {
			rows = append(rows, connectorRow{status, system})
		}
	}
	if len(denials) == len(systems) {
		return nil, errors.Join(denials...)
	}
	return rows, nil
}
