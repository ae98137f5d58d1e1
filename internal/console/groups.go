package console

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/admin"
)

// groupRow is a group with its topics and lag in the latest sample.
type groupRow struct {
	admin.GroupSummary
	Topics        []string `json:"topics"`
	Lag           *int64   `json:"lag"` // nil if unknown
	DeletedUnread int64    `json:"deletedUnreadRecords"`
}

func newGroupRow(g admin.GroupSummary, a admin.Activity) groupRow {
	row := groupRow{GroupSummary: g, Topics: slices.Sorted(maps.Keys(a.Committed[g.Name]))}
	if waiting, deleted, ok := a.Lag(g.Name); ok && len(row.Topics) > 0 {
		row.Lag = &waiting
		row.DeletedUnread = deleted
	}
	return row
}

func listGroups(s *session, r *http.Request) (any, error) {
	groups, err := s.admin.ListGroups(r.Context(), nil /* states */, nil /* types */)
	latest := s.history.latest(r.Context())
	rows := make([]groupRow, len(groups))
	for i, g := range groups {
		rows[i] = newGroupRow(g, latest.Activity)
	}
	return rows, err
}

func describeGroup(s *session, r *http.Request) (any, error) {
	return s.admin.DescribeGroup(r.Context(), r.FormValue("name"), time.Now())
}

// describeJournal returns the rebalances of a group, newest first.
func describeJournal(s *session, r *http.Request) (any, error) {
	journal, err := s.admin.GroupJournal(r.Context(), r.FormValue("name"))
	type row struct {
		admin.Rebalance
		Causes []string `json:"causes"`
	}
	rows := []row{}
	for _, rebalance := range slices.Backward(journal.Rebalances) {
		causes := []string{}
		for _, t := range rebalance.Triggers {
			causes = append(causes, t.String())
		}
		rows = append(rows, row{rebalance, causes})
	}
	return map[string]any{"since": journal.Since, "rebalances": rows}, err
}

type resetQuery struct {
	Name       string
	To         string   // as admin.ParsePosition reads it
	Topics     []string // empty: those with committed offsets
	Partitions []int32  // nil: all
}

func previewReset(ctx context.Context, s *session, req resetQuery) (any, error) {
	to, err := admin.ParsePosition(req.To, time.Now())
	if err != nil {
		return nil, invalidf("%v", err)
	}
	return s.admin.SeekGroup(ctx, req.Name, admin.SeekOptions{
		To:         to,
		Topics:     req.Topics,
		Partitions: req.Partitions,
		DryRun:     true,
	})
}

type reset struct {
	Name    string
	Changes []admin.OffsetChange
}

// resetOffsets commits the offsets of a preview, even if the end of the log has moved since.
func resetOffsets(ctx context.Context, s *session, req reset) (any, error) {
	if len(req.Changes) == 0 {
		return nil, invalidf("there are no offsets to commit")
	}
	offsets := admin.Offsets{}
	for _, c := range req.Changes {
		offsets.Set(c.Topic, c.Partition, c.After)
	}
	return s.admin.SeekGroup(ctx, req.Name, admin.SeekOptions{Offsets: offsets, Source: "the preview"})
}

func deleteGroup(ctx context.Context, s *session, req named) (any, error) {
	if _, err := s.kadm.DeleteGroup(ctx, req.Name); err != nil {
		return nil, admin.GroupError(req.Name, err)
	}
	return nil, nil
}
