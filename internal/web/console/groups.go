package console

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
)

// groupRow is a group with its topics and lag in the latest sample. A session periodically samples
// an admin.Activity, which holds the offsets of all partitions and the committed offsets by group.
// DeletedUnread counts the records that were deleted before the group read them.
type groupRow struct {
	admin.GroupSummary
	Topics        []string `json:"topics"`
	Lag           *int64   `json:"lag"` // nil if unknown
	DeletedUnread int64    `json:"deletedUnreadRecords"`
	IsLowerBound  bool     `json:"lagIsLowerBound"` // of Lag
}

func newGroupRow(g admin.GroupSummary, a admin.Activity) groupRow {
	row := groupRow{GroupSummary: g, Topics: slices.Sorted(maps.Keys(a.Committed[g.Name]))}
	if waiting, deleted, ok := a.Lag(g.Name); ok && len(row.Topics) > 0 {
		row.Lag = &waiting
		row.DeletedUnread = deleted
		row.IsLowerBound = a.LacksCommits(g.Name)
	}
	return row
}

// groupsByLag returns the groups that are furthest behind, at most limit of them. Those that have missed
// records come first.
func groupsByLag(a admin.Activity, limit int) []groupRow {
	rows := []groupRow{}
	for name := range a.Committed {
		if row := newGroupRow(admin.GroupSummary{Name: name}, a); row.Lag != nil {
			rows = append(rows, row)
		}
	}
	slices.SortFunc(rows, func(x, y groupRow) int {
		return cmp.Or(cmp.Compare(y.DeletedUnread, x.DeletedUnread), cmp.Compare(*y.Lag, *x.Lag),
			cmp.Compare(x.Name, y.Name))
	})
	return rows[:min(len(rows), limit)]
}

// groupInTopic returns a group with only its lag in one topic.
func groupInTopic(g admin.GroupSummary, topic string, a admin.Activity) groupRow {
	a.Committed = map[string]admin.Offsets{g.Name: {topic: a.Committed[g.Name][topic]}}
	return newGroupRow(g, a)
}

// largestLags returns the largest lag that a group has in each consumed topic. It is nil if the lag of one
// of the groups is unknown.
func largestLags(a admin.Activity) map[string]*int64 {
	largest := map[string]*int64{}
	for name, topics := range a.Committed {
		for topic := range topics {
			records := groupInTopic(admin.GroupSummary{Name: name}, topic, a).Lag
			before, isSeen := largest[topic]
			if !isSeen || records == nil || (before != nil && *records > *before) {
				largest[topic] = records
			}
		}
	}
	return largest
}

// lacksCommitsIn returns the topics whose largest lag is a lower bound.
func lacksCommitsIn(a admin.Activity) map[string]bool {
	topics := map[string]bool{}
	for name, committed := range a.Committed {
		for topic := range committed {
			topics[topic] = topics[topic] || groupInTopic(admin.GroupSummary{Name: name}, topic, a).IsLowerBound
		}
	}
	return topics
}

func listGroups(s *session, r *http.Request) (any, error) {
	groups, err := s.admin.ListGroups(r.Context(), nil /* states */, nil /* types */)
	groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool { return queue.IsRedriveGroup(g.Name) })
	latest := s.history.latest(r.Context())
	rows := make([]groupRow, len(groups))
	for i, g := range groups {
		rows[i] = newGroupRow(g, latest.Activity)
	}
	return listResult(rows, err)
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
	return map[string]any{"changes": changes, "warning": ownership.WarnOfSeek(ctx, s.admin, req.Name)}, nil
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
