package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// groupRow is a group with its lag in some topics, from the latest of the session's periodic samples.
type groupRow struct {
	admin.GroupSummary
	Topics     []string `json:"topics"`
	*admin.Lag          // nil without topics
}

func newGroupRow(g admin.GroupSummary, topics []string, a admin.Activity) groupRow {
	row := groupRow{GroupSummary: g, Topics: topics}
	if len(topics) > 0 {
		row.Lag = new(a.Lag(g.Name, topics, false /* startsAtOldest */))
	}
	return row
}

// isBookkeeping reports whether a group reads nothing, so that lists omit it.
func isBookkeeping(group string) bool {
	return queue.IsRedriveGroup(group) || connectorname.IsBookkeepingGroup(group)
}

// groupsByLag returns the groups that are furthest behind, at most limit of them. Those that have missed
// records come first.
func groupsByLag(a admin.Activity, limit int) []groupRow {
	rows := []groupRow{}
	for name := range a.Groups {
		if row := newGroupRow(admin.GroupSummary{Name: name}, a.TopicsOf(name), a); row.Lag != nil {
			rows = append(rows, row)
		}
	}
	slices.SortFunc(rows, func(x, y groupRow) int {
		return cmp.Or(cmp.Compare(y.DeletedUnread, x.DeletedUnread), cmp.Compare(y.Records, x.Records),
			cmp.Compare(x.Name, y.Name))
	})
	return rows[:min(len(rows), limit)]
}

// largestLags returns the largest lag that a group has in each consumed topic. It is a lower bound if that of any is.
func largestLags(a admin.Activity) map[string]*admin.Lag {
	largest := map[string]*admin.Lag{}
	for name := range a.Groups {
		for _, topic := range a.TopicsOf(name) {
			lag := a.Lag(name, []string{topic}, false /* startsAtOldest */)
			before := cmp.Or(largest[topic], &admin.Lag{})
			largest[topic] = &admin.Lag{
				Records:      max(before.Records, lag.Records),
				IsLowerBound: before.IsLowerBound || lag.IsLowerBound,
			}
		}
	}
	return largest
}

func listGroups(s *session, r *http.Request) (any, error) {
	groups, err := s.admin.ListGroups(r.Context(), nil /* states */, nil /* types */)
	groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool { return isBookkeeping(g.Name) })
	latest := s.history.latest(r.Context())
	rows := make([]groupRow, len(groups))
	for i, g := range groups {
		rows[i] = newGroupRow(g, latest.TopicsOf(g.Name), latest.Activity)
	}
	return latest.listResult(rows, err)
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
	changes, err := s.admin.SeekGroup(ctx, req.Name, admin.SeekOptions{
		To:         to,
		Topics:     req.Topics,
		Partitions: req.Partitions,
		DryRun:     true,
	})
	if err != nil {
		return nil, err
	}
	queue.CountRedriven(ctx, s.admin, req.Name, changes)
	return map[string]any{"changes": changes, "warning": ownership.WarnOfSeek(ctx, s.admin, req.Name, changes)}, nil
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
	// Source only names the origin of the offsets in error messages.
	return s.admin.SeekGroup(ctx, req.Name, admin.SeekOptions{
		Offsets:  offsets,
		Source:   "the preview",
		Expected: req.Changes,
	})
}

func deleteGroup(ctx context.Context, s *session, req deletion) (any, error) {
	if err := queue.CheckGroupDeletion(ctx, s.admin, req.Name); err != nil {
		return nil, err
	}
	conflicts := ownership.FindGroupConflicts(ctx, s.admin, []string{req.Name}, nil /* topics */)
	if err := req.require(ownership.Risks(conflicts)); err != nil {
		return nil, err
	}
	return queue.DeleteGroups(ctx, s.admin, []string{req.Name})
}
