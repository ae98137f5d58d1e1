package console

import (
	"net/http"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/mirroradmin"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

type mirrorRow struct {
	mirrorctl.Report
	Topics []mirrorTopicRow `json:"topics"`
}

type mirrorTopicRow struct {
	mirrorctl.TopicReport
	Condition string     `json:"condition"`
	Lag       *admin.Lag `json:"lag"`
}

// listMirrors returns the state and the lag of all mirrors, which copy topics from other clusters.
func listMirrors(s *session, r *http.Request) (any, error) {
	reports, err := mirroradmin.Send(r.Context(), s.admin, mirrorctl.Command{Action: mirrorctl.Describe})
	rows := []mirrorRow{}
	for _, report := range reports {
		row := mirrorRow{Report: report, Topics: []mirrorTopicRow{}}
		for _, topic := range report.Topics {
			row.Topics = append(row.Topics, mirrorTopicRow{topic, mirroradmin.StateOf(topic), mirroradmin.LagOf(topic)})
		}
		rows = append(rows, row)
	}
	return rows, err
}
